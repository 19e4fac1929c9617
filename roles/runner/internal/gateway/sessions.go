// This file manages the connections of the agents that are connected to this daemon.

package gateway

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/oklog/ulid/v2"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

// SessionsConfig holds the dependencies of Sessions.
type SessionsConfig struct {
	Store Database
	Node  string // this daemon's node id
	Wake  func() // Wake, if set, notifies the scheduler that agents have free slots.
	// Transfers serves the agents' transfer streams. If it is nil, they get a retryable refusal.
	Transfers wire.TransferServer
	Timing    wire.Timing
	Logger    *slog.Logger
	// Lost, if not nil, reports whether the given node was the Raft leader and has just become unreachable from this daemon.
	Lost func(node string) bool
	// Patience is this daemon's timeout for an unresponsive Raft leader. It is passed to agents, which use
	// it to detect a dead daemon early. If it is 0, they wait for their connection to time out.
	Patience time.Duration
}

// Sessions serves the agents that are connected to this daemon. It keeps leases only in the database, so that any other
// daemon can take them over.
type Sessions struct {
	cfg     SessionsConfig
	log     *slog.Logger
	wake    chan struct{}
	batcher *batcher
	entry   atomic.Pointer[actors.Entry] // Run's entry in the actor tree; the agents' connections appear as its workers
	metrics *sessionMetrics
	locks   agentLocks // serializes each agent's registrations, so that the "live" map and the database agree on its newest connection

	mu    sync.Mutex
	live  map[string]*session // by agent id
	ended map[string][]string // by agent ID, up to maxEnded disconnects that are not in the database yet
}

// NewSessions returns a Sessions. The caller must call Run once, and Serve for each link.
func NewSessions(cfg SessionsConfig) *Sessions {
	cfg.Timing = cfg.Timing.WithDefaults()
	if cfg.Wake == nil {
		cfg.Wake = func() {}
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	return &Sessions{
		cfg: cfg, log: cfg.Logger, wake: make(chan struct{}, 1), batcher: newBatcher(), metrics: newSessionMetrics(),
		live: map[string]*session{}, ended: map[string][]string{},
	}
}

// Wake signals that job offers for this daemon's agents may be waiting. It never blocks.
func (s *Sessions) Wake() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// Agents returns the ids of the agents linked here now, for introspection.
func (s *Sessions) Agents() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	ids := make([]string, 0, len(s.live))
	for id := range s.live {
		ids = append(ids, id)
	}
	return ids
}

// Run reads dispatches from the database and sends them until ctx is done. If the database is unreachable for
// Timing.Blind, it disconnects its agents, because it cannot extend their leases and another daemon may be able to.
//
// It reads after each Wake, and also every Timing.Poll while any agent is connected.
func (s *Sessions) Run(ctx context.Context) error {
	s.entry.Store(new(actors.EntryOf(ctx)))
	if transfers, ok := s.cfg.Transfers.(*Transfers); ok {
		defer transfers.uploads.abortAll()
	}
	parts := []actors.Service{{Name: "dispatch", Run: s.dispatch}}
	for i, in := range s.batcher.in {
		parts = append(parts, actors.Service{Name: fmt.Sprint("batcher-", i+1), Run: func(ctx context.Context) error {
			s.work(ctx, in)
			return nil
		}})
	}
	return actors.Together(ctx, parts...)
}

// dispatch delivers job offers to the connected agents until ctx is done.
func (s *Sessions) dispatch(ctx context.Context) error {
	tick := time.NewTicker(s.cfg.Timing.Poll)
	defer tick.Stop()
	var failingSince time.Time // when reads began to fail; zero if they work or no agent is connected
	for {
		idle, err := s.deliver(ctx)
		actors.Report(ctx, err)
		poll := tick.C
		if idle {
			poll = nil
		}
		switch {
		case ctx.Err() != nil:
		case err != nil && failingSince.IsZero(): // Log only the first failure.
			failingSince = time.Now()
			s.log.Warn("job dispatches cannot be read from the database", "err", err)
		case err != nil && time.Since(failingSince) > s.cfg.Timing.Blind:
			s.disconnectAll(fmt.Errorf("this daemon cannot reach the database: %w", err))
		case err == nil:
			failingSince = time.Time{}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-s.wake:
		case <-poll:
		}
	}
}

// disconnectAll closes every agent connection. The agents try the next daemon.
func (s *Sessions) disconnectAll(why error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, l := range s.live {
		l.disconnect(why)
	}
}

// deliver sends pending job offers, cancellations and drain state to the connected agents. It also records
// disconnects that could not be recorded earlier. The result "idle" is true if there was nothing to do.
func (s *Sessions) deliver(ctx context.Context) (idle bool, err error) {
	entry := actors.EntryOf(ctx)
	entry.Busy(stalledAfter)
	defer entry.Idle()
	s.mu.Lock()
	byAgent := make(map[string]*session, len(s.live))
	agents, links := make([]string, 0, len(s.live)), make([]string, 0, len(s.live))
	var sent dispatchColumns
	for id, l := range s.live {
		byAgent[id] = l
		agents, links = append(agents, id), append(links, l.id)
		l.sent.unanswered(time.Now().Add(-s.cfg.Timing.Claim), &sent)
	}
	ended := make(map[string][]string, len(s.ended))
	for id, links := range s.ended {
		ended[id] = slices.Clone(links)
	}
	s.mu.Unlock()
	if len(agents)+len(ended) == 0 {
		return true, nil
	}
	reading, done := context.WithTimeout(ctx, s.cfg.Timing.Request)
	defer done()
	var out []outbound
	draining := map[string]bool{}
	err = s.cfg.Store.Batch(reading, func(b *pgx.Batch) {
		queueClaims(b, agents, links, sent, &out)
		queueCancels(b, agents, &out)
		queueDrains(b, agents, draining)
		for _, id := range slices.Sorted(maps.Keys(ended)) {
			queueUnlink(b, id, ended[id])
		}
	})
	if err != nil {
		return false, fmt.Errorf("claim job dispatches: %w", err)
	}
	s.recorded(ended)
	for id, l := range byAgent { // Send the drain state before any offer.
		if l.drained != draining[id] {
			l.drained = draining[id]
			l.post(wire.Message{Drain: &wire.Drain{On: l.drained}})
		}
	}
	for _, m := range out {
		if o := m.message.Offer; o != nil {
			byAgent[m.agent].sent.add(o, time.Now()) // Record the offer before its answer can arrive.
		}
		byAgent[m.agent].post(m.message)
	}
	return false, nil
}

// outbound is a message for one agent.
type outbound struct {
	agent   string
	message wire.Message
}

// Serve handles one agent's link until it breaks or ctx is done, and then closes it. agent is the ID in the peer's
// certificate, and all messages are attributed to it.
func (s *Sessions) Serve(ctx context.Context, agent string, link wire.Link) error {
	defer link.Close()
	helloCtx, done := context.WithTimeout(ctx, s.cfg.Timing.Request)
	defer done()
	m, err := link.Receive(helloCtx)
	if err != nil {
		return fmt.Errorf("agent %s: hello: %w", agent, err)
	}
	if err := admissible(agent, m.Hello); err != nil {
		// The error is ignored, because the connection is closed either way.
		_ = link.Send(helloCtx, wire.Message{Goodbye: &wire.Goodbye{Reason: err.Error()}})
		return fmt.Errorf("agent %s: %w", agent, err)
	}
	id, err := ulid.New(ulid.Now(), rand.Reader)
	if err != nil {
		return fmt.Errorf("agent %s: generate a connection id: %w", agent, err)
	}
	l := newSession(s, agent, id.String(), link)
	welcome, err := s.register(helloCtx, l, *m.Hello)
	if l.asked {
		defer s.unregister(ctx, l)
	}
	if err != nil {
		return fmt.Errorf("agent %s: register: %w", agent, err)
	}
	l.post(wire.Message{Welcome: &welcome}) // Welcome must precede any offer.
	s.log.Info("agent linked", "agent", agent, "link", l.id, "session", m.Hello.Session, "leases", len(welcome.Keep))
	s.Wake()
	s.cfg.Wake()
	worker := cmp.Or(s.entry.Load(), &actors.Entry{}).Worker("agent:" + agent)
	defer worker.Remove()
	err = worker.Run(ctx, l.serve)
	s.log.Info("an agent has disconnected", "agent", agent, "link", l.id, "err", err)
	return err
}

func admissible(agent string, h *wire.Hello) error {
	switch {
	case h == nil:
		return errors.New("the first message must be Hello")
	case h.Protocol != wire.ProtocolVersion:
		return fmt.Errorf("the agent uses protocol version %d, but this daemon supports only version %d", h.Protocol, wire.ProtocolVersion)
	case agent == "" || h.Session == "" || len(h.Session) > 64 || len(h.Build) > model.MaxName:
		return errors.New("the agent's id, session or Forgeyard version is malformed")
	case h.Slots < 1 || h.Slots > wire.MaxSlots:
		return fmt.Errorf("the number of slots is %d, but must be between 1 and %d", h.Slots, wire.MaxSlots)
	}
	return model.ValidateLabels(h.Labels)
}

// register records this connection as the agent's current one, both in the database and in memory, and closes any older one.
func (s *Sessions) register(ctx context.Context, l *session, h wire.Hello) (wire.Welcome, error) {
	leave, err := s.locks.lock(ctx, l.agent)
	if err != nil {
		return wire.Welcome{}, err
	}
	defer leave()
	welcome, err := s.record(ctx, l, h)
	if err != nil {
		return wire.Welcome{}, err
	}
	l.drained = welcome.Drain
	s.mu.Lock()
	old := s.live[l.agent]
	s.live[l.agent] = l
	s.mu.Unlock()
	if old != nil {
		old.disconnect(errors.New("the agent opened a newer connection"))
	}
	return welcome, nil
}

// unregister records that an agent's connection has closed, unless a newer one replaced it. If that fails, the method deliver retries it, because work would
// otherwise be leased to an unreachable agent.
func (s *Sessions) unregister(ctx context.Context, l *session) {
	s.mu.Lock()
	if s.live[l.agent] == l {
		delete(s.live, l.agent)
	}
	links := s.ended[l.agent]
	if len(links) == maxEnded {
		links = slices.Delete(links, 1, 2)
	}
	s.ended[l.agent] = append(links, l.id)
	s.mu.Unlock()
	// Use an independent timeout, because ctx may have been cancelled when the agent's connection closed.
	ctx, done := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer done()
	if err := s.cfg.Store.Batch(ctx, func(b *pgx.Batch) { queueUnlink(b, l.agent, []string{l.id}) }); err != nil {
		s.log.Info("an agent's disconnect could not be recorded; retrying", "agent", l.agent, "link", l.id, "err", err)
		s.Wake()
		return
	}
	s.recorded(map[string][]string{l.agent: {l.id}})
}

// maxEnded limits how many disconnects are queued in memory for each agent during a database outage. The oldest is kept, because the
// database still shows that connection as current. The rest are the newest, because the database may have registered those connections too.
const maxEnded = 8

// recorded is called after the given agent disconnects have been written to the database. It removes them from the pending list, s.ended.
func (s *Sessions) recorded(ended map[string][]string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for agent, told := range ended {
		left := slices.DeleteFunc(s.ended[agent], func(link string) bool { return slices.Contains(told, link) })
		s.ended[agent] = left
		if len(left) == 0 {
			delete(s.ended, agent)
		}
	}
}
