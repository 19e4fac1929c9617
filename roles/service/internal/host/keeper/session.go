// The keeper's side of its connections from the link: orders and questions.

package keeper

import (
	"context"
	"encoding/json"
	"errors"
	"net"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/local"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/output"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/secrets"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/uplink"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

// trafficEvery is how often the daemon is sent the counts of requests.
const trafficEvery = 5 * time.Second

// maxSearches is how many searches of logs run at once, so that readers cannot take the processors from the services.
const maxSearches = 2

// server answers the link.
type server struct {
	*host
	environments *environments
}

// serve returns when it has handed a download over, or when a session or a transfer has ended.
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
	work.Go(func() { s.sendTraffic(ctx, session) })
	work.Go(func() { s.sendNewCapabilities(ctx, session, capabilities) })
	searching := make(chan struct{}, maxSearches)
	for heard := time.Now(); ; heard = time.Now() {
		m, err := local.Receive[wire.ToHost](conn)
		if err == nil && opening.Pings && local.Stale(heard) { // the next session brings the present orders
			err = errors.New("the keeper or the link was stopped for a while, so what waits may be outdated")
		}
		if err != nil {
			s.Logger.Debug("the link's session has ended", "err", err)
			return
		}
		if o := m.Order; o != nil && environmentName.MatchString(o.Environment) {
			s.environments.give(*o, opening.Cluster)
		} else if o != nil {
			s.Logger.Warn("ignored an order with an invalid name", "environment", o.Environment)
		}
		if m.Forget != "" {
			s.environments.forget(m.Forget)
		}
		if m.Complete {
			s.environments.ordersComplete()
			s.environments.dismiss(false)
		}
		if r := m.Logs; r != nil && r.Stream != nil {
			work.Go(func() { s.link.Send(session, wire.FromHost{Logs: s.answerStream(ctx, *r)}) })
		} else if r != nil && r.Query != nil { // a search must hold up neither the orders nor the link's pings
			work.Go(func() {
				searching <- struct{}{}
				defer func() { <-searching }()
				if ctx.Err() == nil {
					s.link.Send(session, wire.FromHost{Logs: s.logs(*r)})
				}
			})
		} else if r != nil {
			s.link.Send(session, wire.FromHost{Logs: s.logs(*r)})
		}
	}
}

func (s server) answerStream(ctx context.Context, r wire.LogRequest) *wire.LogAnswer {
	if e := s.environments.find(r.Environment); e != nil {
		return &wire.LogAnswer{ID: r.ID, Stream: e.tasks.Answer(ctx, *r.Stream)}
	}
	return &wire.LogAnswer{ID: r.ID, Stream: &wire.StreamAnswer{Unknown: true}}
}

func (s server) serveTransfer(ctx context.Context, conn *local.Conn, request json.RawMessage) {
	defer conn.Close()
	ctx, cancel := context.WithTimeout(ctx, wire.TransferTimeout)
	defer cancel()
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	var t wire.Transfer
	err := json.Unmarshal(request, &t)
	if e := s.environments.find(t.Environment); err == nil && e != nil {
		err = e.tasks.Transfer(ctx, t, conn)
	}
	if err != nil {
		s.Logger.Debug("a transfer has broken off", "command", t.Command, "err", err)
	}
}

func (s server) logs(r wire.LogRequest) *wire.LogAnswer {
	if len(r.Secrets) > 0 && environmentName.MatchString(r.Environment) {
		answer := &wire.LogAnswer{ID: r.ID}
		for _, name := range r.Secrets {
			if _, err := secrets.Files(s.Secrets).Read(r.Environment, name); err != nil {
				answer.Text += err.Error() + "\n"
			}
		}
		return answer
	}
	e := s.environments.find(r.Environment)
	if e == nil {
		return &wire.LogAnswer{ID: r.ID, Error: "this host has never run " + r.Environment}
	}
	var page output.Page
	var err error
	switch {
	case r.Query == nil:
		page, err = e.output.Read(r.Lines, r.After)
	case r.Query.Requests:
		page, err = e.requests.Search(*r.Query, r.Lines, r.After)
	default:
		page, err = e.output.Search(*r.Query, r.Lines, r.After)
	}
	if err != nil {
		return &wire.LogAnswer{ID: r.ID, Error: err.Error()}
	}
	return &wire.LogAnswer{ID: r.ID, Text: page.Text, Next: page.Next, Paged: r.Query != nil, More: page.More, Note: page.Note}
}

// sendTraffic passes the counts of requests to the daemon. Without a link they add up.
func (s server) sendTraffic(ctx context.Context, session *uplink.Session) {
	tick := time.NewTicker(trafficEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		all := map[string]wire.Traffic{}
		for _, u := range s.Proxy.TakeUsage() {
			all[u.Environment] = u.Traffic
		}
		if len(all) > 0 {
			s.link.Send(session, wire.FromHost{Traffic: all})
		}
	}
}
