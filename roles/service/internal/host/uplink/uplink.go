// Package uplink is the keeper's end of its connection to the link process. The environments share it to send reports
// and to download files.
package uplink

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"math/rand/v2"
	"reflect"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/local"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

// Stall is how long a download may go without receiving a byte.
const Stall = 30 * time.Second

// Link is the keeper's connection to the link process, shared by all environments. Its methods never block on a link process that is slow to read.
type Link struct {
	mu        sync.Mutex
	reports   map[string]wire.Report
	session   *Session      // nil while no link process is connected
	connected chan struct{} // closed and replaced when a session begins
	// lastNeed numbers this keeper's requests. It starts at a random value, so that a late response meant for a previous keeper matches none of them.
	lastNeed uint64
	needs    map[uint64]chan Delivery
}

// Session is one connection from the link process. It lasts only while the link is connected to a daemon. Link.mu guards the fields unsent and queue.
type Session struct {
	ended  <-chan struct{}
	end    func()
	wake   chan struct{}
	unsent map[string]wire.Report
	queue  []local.FromKeeper
}

// Delivery is the answer to a request for a file, with the connection from which to read the file. The recipient must close Conn.
type Delivery struct {
	Answer wire.FetchAnswer
	Conn   *local.Conn
}

// New returns a Link that is not connected to a daemon yet.
func New() *Link {
	return &Link{reports: map[string]wire.Report{}, connected: make(chan struct{}), lastNeed: uint64(rand.Uint32()), needs: map[uint64]chan Delivery{}}
}

func toDaemon(m wire.FromHost) local.FromKeeper {
	raw, _ := json.Marshal(m) // Marshal cannot fail for strings and integers
	return local.FromKeeper{Daemon: raw}
}

// Begin closes the previous session, and starts a new one that lasts until ctx is done. The parameter
// "end" is called to close the new session, and must cancel ctx.
func (l *Link) Begin(ctx context.Context, end func(), first wire.FromHost) *Session {
	s := &Session{ended: ctx.Done(), end: end, wake: make(chan struct{}, 1), queue: []local.FromKeeper{toDaemon(first)}}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.session != nil {
		l.session.end()
	}
	l.session, s.unsent = s, maps.Clone(l.reports)
	close(l.connected)
	l.connected = make(chan struct{})
	s.notify()
	return s
}

// Finish unregisters s if it is still the current session. Call it after s has closed.
func (l *Link) Finish(s *Session) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.session == s {
		l.session = nil
	}
}

// Write sends what is queued until the session ends.
func (l *Link) Write(s *Session, conn *local.Conn) {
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

// Send queues a frame for the daemon.
func (l *Link) Send(s *Session, m wire.FromHost) { l.send(s, toDaemon(m)) }

func (l *Link) send(s *Session, line local.FromKeeper) {
	l.mu.Lock()
	defer l.mu.Unlock()
	s.queue = append(s.queue, line)
	s.notify()
}

// Report sends a report if it differs from the last one, or if the parameter always is true.
func (l *Link) Report(r wire.Report, always bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !always && reflect.DeepEqual(r, l.reports[r.Environment]) {
		return
	}
	l.reports[r.Environment] = r
	if s := l.session; s != nil {
		s.unsent[r.Environment] = r
		s.notify()
	}
}

// Forget drops an environment's report.
func (l *Link) Forget(environment string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.reports, environment)
}

// ErrLost means that the daemon's answer did not arrive, or was interrupted.
var ErrLost = errors.New("the connection to the daemon was lost")

// Fetch waits until a link process is connected, asks it to download a file, and returns its answer.
func (l *Link) Fetch(ctx context.Context, f wire.Fetch) (Delivery, error) {
	answer := make(chan Delivery, 1)
	l.mu.Lock()
	for l.session == nil {
		connected := l.connected
		l.mu.Unlock()
		select {
		case <-connected:
		case <-ctx.Done():
			return Delivery{}, ctx.Err()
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
	case <-time.After(Stall):
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.needs, id)
	if len(answer) > 0 {
		return <-answer, nil
	}
	return Delivery{}, ErrLost
}

// Deliver passes a download to the Fetch that requested it, and reports whether that call was still waiting.
func (l *Link) Deliver(d local.Download, conn *local.Conn) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	waiting := l.needs[d.ID]
	if waiting != nil {
		delete(l.needs, d.ID)
		waiting <- Delivery{Answer: d.FetchAnswer, Conn: conn}
	}
	return waiting != nil
}

func (s *Session) notify() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}
