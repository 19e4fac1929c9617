// This file serves the link's connections to the keeper, which carry orders and questions.

package keeper

import (
	"context"
	"encoding/json"
	"errors"
	"net"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/local"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/secrets"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/uplink"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

// trafficEvery is how often the keeper sends its request counts to the daemon.
const trafficEvery = 5 * time.Second

// server is the keeper's server for the connections that the link opens.
type server struct {
	*host
	environments *environments
	searching    chan struct{} // has an element for each running search of a log
}

// serve handles one connection from the host's link process. If the connection carries a session or a transfer, serve
// blocks until that finishes. If it carries a download, serve hands the connection to the download's reader and returns.
func (s server) serve(ctx context.Context, raw net.Conn) {
	conn := local.NewConn(raw)
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	opening, err := local.Receive[local.Opening](conn)
	stop()
	switch {
	case err == nil && opening.Session:
		s.serveSession(ctx, conn, opening)
	case err == nil && opening.Revoked:
		s.environments.dismiss(true)
		_ = conn.Close()
	case err == nil && opening.PrivateAddress != "":
		s.serveAddress(conn, opening.PrivateAddress)
	case err == nil && opening.Transfer != nil:
		s.serveTransfer(ctx, conn, opening.Transfer)
	case err != nil || opening.Download == nil || !s.link.Deliver(*opening.Download, conn):
		_ = conn.Close()
	}
}

func (s server) serveSession(ctx context.Context, conn *local.Conn, opening local.Opening) {
	var work sync.WaitGroup
	defer work.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	s.environments.join(opening.Cluster)
	capabilities := s.capabilities()
	session := s.link.Begin(ctx, cancel, wire.FromHost{Keeper: &wire.Keeper{Capabilities: capabilities}})
	defer s.link.Finish(session)
	work.Go(func() { s.link.Write(session, conn) })
	work.Go(func() { s.sendDisks(ctx, session) })
	work.Go(func() { s.sendUsage(ctx, session) })
	work.Go(func() { s.sendTraffic(ctx, session) })
	work.Go(func() { s.sendReadiness(ctx, session) })
	work.Go(func() { s.sendNewCapabilities(ctx, session, capabilities) })
	for heard := time.Now(); ; heard = time.Now() {
		m, err := local.Receive[wire.ToHost](conn)
		// After a long silence, the buffered messages may be stale, so drop the session. The next session sends the current desired state.
		if err == nil && opening.Pings && local.Stale(heard) {
			err = errors.New("the keeper or the link was stopped for a while, so queued messages may be outdated")
		}
		if err != nil {
			s.Logger.Debug("the connection to the link process was closed", "err", err)
			return
		}
		if o := m.Order; o != nil && wire.ValidSite(o.Environment) {
			s.environments.give(*o, opening.Cluster)
		} else if o != nil {
			s.Logger.Warn("ignored a desired state with an invalid environment name", "environment", o.Environment)
		}
		if m.Forget != "" {
			s.environments.forget(m.Forget)
		}
		if m.Complete {
			s.environments.ordersComplete()
			s.environments.dismiss(false)
		}
		if m.Peers != nil {
			s.readiness.SetPeers(*m.Peers)
		}
		if m.Directory != nil {
			s.directory.Set(*m.Directory)
		}
		if m.Question != nil {
			s.answer(ctx, session, *m.Question, &work)
		}
	}
}

// answer handles a request from a daemon. Streams, lookups and searches run in their own goroutines, tracked by
// the given WaitGroup. That way they delay neither updates of the desired state nor the link's pings.
func (s server) answer(ctx context.Context, session *uplink.Session, q wire.Question, work *sync.WaitGroup) {
	send := func(a wire.Answer) {
		a.ID = q.ID
		s.link.Send(session, wire.FromHost{Answer: &a})
	}
	switch r := q.Decode().(type) {
	case wire.StreamRequest:
		work.Go(func() { send(s.stream(ctx, q.Environment, r)) })
	case wire.ImageLookup:
		work.Go(func() { send(s.lookups.Answer(ctx, r)) })
	case wire.SecretCheck:
		send(s.checkSecrets(q.Environment, r))
	case wire.LogRequest:
		if r.Query == nil {
			send(s.logs(ctx, q.Environment, r))
			return
		}
		work.Go(func() { send(s.logs(ctx, q.Environment, r)) })
	}
}

func (s server) stream(ctx context.Context, environment string, r wire.StreamRequest) wire.Answer {
	if e := s.environments.find(environment); e != nil {
		return wire.Answer{Stream: e.tasks.Answer(ctx, r)}
	}
	return wire.Answer{Stream: &wire.StreamAnswer{Unknown: true}}
}

func (s server) serveTransfer(ctx context.Context, conn *local.Conn, request json.RawMessage) {
	defer conn.Close()
	ctx, cancel := context.WithTimeout(ctx, wire.TransferTimeout)
	defer cancel()
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	var t wire.Transfer
	err := json.Unmarshal(request, &t)
	if e := s.environments.find(t.Environment); err == nil && e != nil && t.Log != nil {
		err = s.sendLog(ctx, e, *t.Log, conn)
	} else if err == nil && e != nil {
		err = e.tasks.Transfer(ctx, t, conn)
	}
	if err != nil {
		s.Logger.Debug("a transfer was interrupted", "command", t.Command, "err", err)
	}
}

func unknownEnvironment(name string) wire.Answer {
	return wire.Answer{Error: "this host has never run " + name}
}

func (s server) checkSecrets(environment string, r wire.SecretCheck) (answer wire.Answer) {
	if !wire.ValidSite(environment) { // Validate the name, because it becomes part of a file path.
		return unknownEnvironment(environment)
	}
	for _, name := range r.Names {
		if _, err := secrets.Files(s.Secrets).Read(environment, name); err != nil {
			answer.Text += err.Error() + "\n"
		}
	}
	return answer
}

// sendTraffic passes the counts of requests to the daemon. While the link is down, the counts accumulate.
func (s server) sendTraffic(ctx context.Context, session *uplink.Session) {
	tick := time.NewTicker(trafficEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		if all := s.Proxy.TakeTraffic(); len(all) > 0 {
			s.link.Send(session, wire.FromHost{Traffic: all})
		}
	}
}
