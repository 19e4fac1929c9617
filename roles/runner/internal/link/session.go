// This file exchanges heartbeats, reports and offers over one connection to a daemon.

package link

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
)

// maxUnansweredBeats limits the heartbeats that are tracked while a daemon does not reply.
const maxUnansweredBeats = 64

// beat is a heartbeat that was sent and not yet answered.
type beat struct {
	sent   time.Time
	leases []string
}

// session is one connection on which the daemon has sent Welcome.
type session struct {
	cfg        Config
	endpoint   string
	uplink     wire.Uplink
	welcome    wire.Welcome
	leases     Leases
	reportWake chan struct{}
	beatWake   chan struct{}
	// The field "answers" queues replies to job offers. The method serve sends them, so that the reading goroutine never blocks on a write.
	answers *wire.Outbox

	mu    sync.Mutex
	seq   uint64
	beats map[uint64]beat
}

func newSession(cfg Config, endpoint string, uplink wire.Uplink, welcome wire.Welcome, leases Leases) *session {
	return &session{
		cfg: cfg, endpoint: endpoint, uplink: uplink, welcome: welcome, leases: leases,
		reportWake: make(chan struct{}, 1), beatWake: make(chan struct{}, 1), answers: wire.NewOutbox(), beats: map[uint64]beat{},
	}
}

// serve returns when the connection breaks or ctx is done.
func (s *session) serve(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	var reader sync.WaitGroup
	reader.Go(func() { cancel(s.read(ctx)) })
	if conn, ok := s.uplink.(wire.Connection); ok && s.welcome.Patience >= time.Millisecond {
		watch := silenceWatch{cfg: s.cfg, endpoint: s.endpoint, welcome: s.welcome, outbox: s.answers}
		reader.Go(func() { cancel(watch.run(ctx, conn)) })
	}
	defer reader.Wait()
	defer s.uplink.Close() // Closing the connection unblocks the goroutine that reads from it.
	defer cancel(nil)

	heartbeat := time.NewTicker(s.welcome.Every)
	defer heartbeat.Stop()
	retry := time.NewTicker(s.cfg.Timing.Retry)
	defer retry.Stop()
	err := errors.Join(s.beat(ctx), s.send(ctx, s.leases.Reports(true)...))
	for err == nil {
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-heartbeat.C:
			err = s.beat(ctx)
		case <-s.beatWake:
			err = s.beat(ctx)
		case <-retry.C:
			err = s.send(ctx, s.leases.Reports(true)...)
		case <-s.reportWake:
			err = s.send(ctx, s.leases.Reports(false)...)
		case <-s.answers.Ready():
			err = s.send(ctx)
		}
	}
	cancel(err) // This has no effect if the context was already cancelled with another cause.
	return context.Cause(ctx)
}

// send sends the queued replies to job offers, and then the given messages. Only serve calls it.
func (s *session) send(ctx context.Context, messages ...wire.Message) error {
	return wire.SendAll(ctx, s.uplink, append(s.answers.Take(), messages...), s.cfg.Timing.Request)
}

// beat asks the daemon to extend every running lease.
func (s *session) beat(ctx context.Context) error {
	b := beat{sent: time.Now()}
	m := s.leases.Heartbeat()
	for _, progress := range m.Leases {
		b.leases = append(b.leases, progress.Lease)
	}
	s.mu.Lock()
	s.seq++
	m.Seq = s.seq
	s.beats[s.seq] = b
	delete(s.beats, s.seq-maxUnansweredBeats)
	s.mu.Unlock()
	return s.send(ctx, wire.Message{Beat: &m})
}

// handlePulse handles the daemon's reply to a heartbeat. It extends each lease in p.Alive to one TTL
// after the heartbeat was sent. It drops the heartbeat's other leases as lost.
func (s *session) handlePulse(p wire.Pulse) {
	s.mu.Lock()
	b, ok := s.beats[p.Seq]
	delete(s.beats, p.Seq)
	s.mu.Unlock()
	if !ok {
		return
	}
	alive, lost := partition(b.leases, p.Alive)
	s.leases.Drop(lost)
	s.leases.Extend(alive, b.sent.Add(s.welcome.TTL-s.cfg.Timing.Margin))
}

// read handles the daemon's messages and returns why the connection closed.
func (s *session) read(ctx context.Context) error {
	for {
		m, err := s.uplink.Receive(ctx)
		if err != nil {
			return fmt.Errorf("receive: %w", err)
		}
		if err := s.handle(m); err != nil {
			return err
		}
	}
}

// handle processes one message. It ignores message types from newer Forgeyard versions.
func (s *session) handle(m wire.Message) error {
	switch {
	case m.Offer != nil:
		answer, err := s.leases.Answer(*m.Offer)
		if err != nil {
			return err
		}
		if !s.answers.Post(answer) {
			return errors.New("the daemon is not reading this agent's messages")
		}
	case m.Start != nil:
		return s.leases.Start(*m.Start, s.welcome.TTL)
	case m.Pulse != nil:
		s.handlePulse(*m.Pulse)
	case m.Completed != nil:
		return s.leases.Settle(*m.Completed)
	case m.Cancel != nil:
		s.leases.Cancel(m.Cancel.Lease)
	case m.Drain != nil:
		s.leases.SetDraining(m.Drain.On)
	case m.Goodbye != nil:
		return fmt.Errorf("the daemon closed the connection: %s", m.Goodbye.Reason)
	}
	return nil
}

// partition splits the leases that the agent has asked about by whether the daemon has confirmed them.
func partition(asked, confirmed []string) (kept, lost []string) {
	isConfirmed := make(map[string]bool, len(confirmed))
	for _, lease := range confirmed {
		isConfirmed[lease] = true
	}
	for _, lease := range asked {
		if isConfirmed[lease] {
			kept = append(kept, lease)
		} else {
			lost = append(lost, lease)
		}
	}
	return kept, lost
}
