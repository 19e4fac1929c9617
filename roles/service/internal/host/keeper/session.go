// The keeper's side of its connections from the link: orders in, reports out, and downloads.

package keeper

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"math/rand/v2"
	"net"
	"reflect"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/local"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

// linkSide is what the environments share of the link. None of its methods waits for the link to read.
type linkSide struct {
	mu        sync.Mutex
	reports   map[string]wire.Report
	session   *session      // nil without a link
	connected chan struct{} // closed and replaced when a session begins
	lastNeed  uint64        // starts at random, so that a late answer to an earlier keeper matches nothing
	needs     map[uint64]chan delivery
}

// session is a connection of a link that has a daemon. linkSide.mu guards unsent and queue.
type session struct {
	ended  <-chan struct{}
	end    func()
	wake   chan struct{}
	unsent map[string]wire.Report
	queue  []local.FromKeeper
}

// delivery is a connection with a file's bytes. Its receiver closes it.
type delivery struct {
	answer wire.FetchAnswer
	conn   *local.Conn
}

func newLinkSide() *linkSide {
	return &linkSide{reports: map[string]wire.Report{}, connected: make(chan struct{}), lastNeed: uint64(rand.Uint32()), needs: map[uint64]chan delivery{}}
}

func (k *keeper) serve(ctx context.Context, raw net.Conn) {
	conn := local.NewConn(raw)
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	opening, err := local.Receive[local.Opening](conn)
	stop()
	switch {
	case err == nil && opening.Session:
		k.serveSession(ctx, conn, opening)
	case err != nil || opening.Download == nil || !k.link.deliver(*opening.Download, conn):
		_ = conn.Close()
	}
}

func (k *keeper) serveSession(life context.Context, conn *local.Conn, opening local.Opening) {
	ctx, cancel := context.WithCancel(life)
	defer cancel()
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	s := &session{ended: ctx.Done(), end: cancel, wake: make(chan struct{}, 1)}
	s.queue = []local.FromKeeper{toDaemon(wire.FromHost{Keeper: &wire.Keeper{Capabilities: append(wire.Capabilities(), k.Ports.Capabilities()...)}})}
	k.join(opening.Cluster)
	k.link.begin(s)
	defer k.link.finish(s)
	k.tasks.Go(func() { k.link.write(s, conn) })
	k.tasks.Go(func() { k.sendTraffic(s) })
	for heard := time.Now(); ; heard = time.Now() {
		m, err := local.Receive[wire.ToHost](conn)
		if err == nil && opening.Pings && local.Stale(heard) { // the next session brings the present orders
			err = errors.New("the keeper or the link was stopped for a while, so what waits may be outdated")
		}
		if err != nil {
			k.Logger.Debug("the link's session has ended", "err", err)
			return
		}
		if o := m.Order; o != nil && environmentName.MatchString(o.Environment) {
			k.give(life, *o, opening.Cluster)
		} else if o != nil {
			k.Logger.Warn("ignored an order with an invalid name", "environment", o.Environment)
		}
		if m.Forget != "" {
			k.forget(m.Forget)
		}
		if m.Complete {
			k.stopAsking()
		}
		if r := m.Logs; r != nil && r.Stream != nil {
			k.tasks.Go(func() { k.link.send(s, toDaemon(wire.FromHost{Logs: k.answerStream(ctx, *r)})) })
		} else if r != nil {
			k.link.send(s, toDaemon(wire.FromHost{Logs: k.logs(*m.Logs)}))
		}
	}
}

func (k *keeper) logs(r wire.LogRequest) *wire.LogAnswer {
	if len(r.Secrets) > 0 && environmentName.MatchString(r.Environment) {
		answer := &wire.LogAnswer{ID: r.ID}
		for _, name := range r.Secrets {
			if _, err := k.readSecretFile(r.Environment, name); err != nil {
				answer.Text += err.Error() + "\n"
			}
		}
		return answer
	}
	k.mu.Lock()
	e := k.environments[r.Environment]
	k.mu.Unlock()
	if e == nil {
		return &wire.LogAnswer{ID: r.ID, Error: "this host has never run " + r.Environment}
	}
	text, next, err := e.output.read(r.Lines, r.After)
	if err != nil {
		return &wire.LogAnswer{ID: r.ID, Error: err.Error()}
	}
	return &wire.LogAnswer{ID: r.ID, Text: text, Next: next}
}

func toDaemon(m wire.FromHost) local.FromKeeper {
	raw, _ := json.Marshal(m) // strings and integers
	return local.FromKeeper{Daemon: raw}
}

func (l *linkSide) begin(s *session) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.session != nil {
		l.session.end()
	}
	l.session, s.unsent = s, maps.Clone(l.reports)
	close(l.connected)
	l.connected = make(chan struct{})
	signal(s.wake)
}

func (l *linkSide) finish(s *session) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.session == s {
		l.session = nil
	}
}

func (l *linkSide) write(s *session, conn *local.Conn) {
	defer s.end()
	for {
		select {
		case <-s.ended:
			return
		case <-s.wake:
		}
		l.mu.Lock()
		lines := s.queue
		for _, r := range s.unsent {
			lines = append(lines, toDaemon(wire.FromHost{Report: &r}))
		}
		s.queue = nil
		clear(s.unsent)
		l.mu.Unlock()
		for _, line := range lines {
			if local.Send(conn, line) != nil {
				return
			}
		}
	}
}

func (l *linkSide) send(s *session, line local.FromKeeper) {
	l.mu.Lock()
	defer l.mu.Unlock()
	s.queue = append(s.queue, line)
	signal(s.wake)
}

// report sends a report if it differs from the last one, or if always is set.
func (l *linkSide) report(r wire.Report, always bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !always && reflect.DeepEqual(r, l.reports[r.Environment]) {
		return
	}
	l.reports[r.Environment] = r
	if s := l.session; s != nil {
		s.unsent[r.Environment] = r
		signal(s.wake)
	}
}

func (l *linkSide) forget(environment string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.reports, environment)
}

var errLinkLost = errors.New("the link to the daemon broke")

// fetch waits for a link, asks it for a file, and returns its answer.
func (l *linkSide) fetch(ctx context.Context, f wire.Fetch) (delivery, error) {
	answer := make(chan delivery, 1)
	l.mu.Lock()
	for l.session == nil {
		connected := l.connected
		l.mu.Unlock()
		select {
		case <-connected:
		case <-ctx.Done():
			return delivery{}, ctx.Err()
		}
		l.mu.Lock()
	}
	l.lastNeed++
	s, id := l.session, l.lastNeed
	l.needs[id] = answer
	l.mu.Unlock()

	l.send(s, local.FromKeeper{Need: &local.Need{ID: id, Fetch: f}})
	select {
	case d := <-answer:
		return d, nil
	case <-s.ended:
	case <-ctx.Done():
	case <-time.After(downloadStall):
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.needs, id)
	if len(answer) > 0 {
		return <-answer, nil
	}
	return delivery{}, errLinkLost
}

// deliver reports whether somebody still waits for the download.
func (l *linkSide) deliver(d local.Download, conn *local.Conn) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	waiting := l.needs[d.ID]
	if waiting != nil {
		delete(l.needs, d.ID)
		waiting <- delivery{answer: d.FetchAnswer, conn: conn}
	}
	return waiting != nil
}
