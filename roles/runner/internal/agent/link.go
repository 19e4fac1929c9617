// The agent's link: dial, hello, resync, then heartbeats, reports and orders until it breaks.

package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/redial"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
)

// keepLinked holds a link to some daemon while ctx lives.
func (a *Agent) keepLinked(ctx context.Context) {
	redial.Keep(ctx, a.cfg.Endpoints, a.cfg.Resolve, a.log, func(ctx context.Context, endpoint string) (served bool, err error) {
		served, err = a.connect(ctx, endpoint)
		for moved := (*movedError)(nil); errors.As(err, &moved); {
			a.log.Info("leaving a daemon", "err", err)
			_, err = a.connect(ctx, moved.to)
		}
		return served, err
	})
}

// connect dials one endpoint and serves the link until it breaks. served reports whether the daemon
// sent Welcome.
func (a *Agent) connect(ctx context.Context, endpoint string) (served bool, err error) {
	dialCtx, done := context.WithTimeout(ctx, a.cfg.Timing.Request)
	defer done()
	link, err := a.cfg.Dialer.Dial(dialCtx, endpoint)
	if err != nil {
		return false, fmt.Errorf("dial: %w", err)
	}
	defer link.Close()
	w, sent, err := a.hello(dialCtx, link)
	if err != nil {
		return false, err
	}
	l := &agentLink{agent: a, endpoint: endpoint, link: link, welcome: w, reportWake: make(chan struct{},
		1), beatWake: make(chan struct{}, 1), answers: wire.NewOutbox(), beats: map[uint64]beat{}}
	a.resync(l, sent)
	a.log.Info("linked to a daemon", "endpoint", endpoint, "node", w.Node, "link", w.Link)
	err = l.serve(ctx)
	a.unlink(l)
	return true, err
}

// hello sends the leases that this agent knows and receives those that it still owns.
func (a *Agent) hello(ctx context.Context, link wire.Link) (wire.Welcome, []string, error) {
	a.mu.Lock()
	known := make([]string, 0, len(a.attempts))
	for lease := range a.attempts {
		known = append(known, lease)
	}
	a.mu.Unlock()
	err := link.Send(ctx, wire.Message{Hello: &wire.Hello{
		Protocol: wire.ProtocolVersion, Session: a.session, Slots: a.cfg.Slots, Labels: a.cfg.Labels, Build: a.cfg.Build, Known: known,
	}})
	if err != nil {
		return wire.Welcome{}, nil, fmt.Errorf("hello: %w", err)
	}
	m, err := link.Receive(ctx)
	switch {
	case err != nil:
		return wire.Welcome{}, nil, fmt.Errorf("hello: %w", err)
	case m.Goodbye != nil:
		return wire.Welcome{}, nil, fmt.Errorf("hello refused: %s", m.Goodbye.Reason)
	case m.Welcome == nil || m.Welcome.TTL <= a.cfg.Timing.Margin || m.Welcome.Every <= 0:
		return wire.Welcome{}, nil, errors.New("hello: the answer is no usable welcome")
	}
	return *m.Welcome, known, nil
}

// resync drops the leases that the database no longer assigns to this agent. The others keep running.
func (a *Agent) resync(l *agentLink, known []string) {
	keep := setOf(l.welcome.Keep)
	a.mu.Lock()
	defer a.mu.Unlock()
	a.setLink(l)
	a.draining = l.welcome.Drain
	for _, lease := range known {
		if !keep[lease] {
			a.lose(lease)
		}
	}
}

// lose stops an attempt whose lease this agent no longer owns.
func (a *Agent) lose(lease string) {
	if at := a.attempts[lease]; at != nil {
		a.drop(lease, at)
	}
}

func (a *Agent) unlink(l *agentLink) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.link == l {
		a.setLink(nil)
	}
	for lease, at := range a.attempts {
		if at.phase == phaseAccepted {
			delete(a.attempts, lease) // Start can no longer arrive; it will be offered again
		}
	}
}

// beat is a heartbeat that was sent and not yet answered.
type beat struct {
	sent   time.Time
	leases []string
}

// agentLink is one link in use.
type agentLink struct {
	agent      *Agent
	endpoint   string
	link       wire.Uplink
	welcome    wire.Welcome
	reportWake chan struct{} // an attempt ended
	beatWake   chan struct{} // the next beat says something new
	answers    *wire.Outbox  // to offers; serve sends them, so that the reader never waits for a write

	mu    sync.Mutex
	seq   uint64
	beats map[uint64]beat
}

// reportNow makes the link send reports now.
func (l *agentLink) reportNow() {
	select {
	case l.reportWake <- struct{}{}:
	default:
	}
}

// beatNow makes the link send a beat now.
func (l *agentLink) beatNow() {
	select {
	case l.beatWake <- struct{}{}:
	default:
	}
}

// serve returns when the link breaks or ctx ends.
func (l *agentLink) serve(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	var reader sync.WaitGroup
	reader.Go(func() { cancel(l.read(ctx)) })
	if conn, ok := l.link.(wire.Connection); ok && l.welcome.Patience >= time.Millisecond {
		reader.Go(func() { cancel(l.watchSilence(ctx, conn)) })
	}
	defer reader.Wait()
	defer l.link.Close() // lets the reader go
	defer cancel(nil)

	heartbeat := time.NewTicker(l.welcome.Every)
	defer heartbeat.Stop()
	again := time.NewTicker(l.agent.cfg.Timing.Retry)
	defer again.Stop()
	err := errors.Join(l.beat(ctx), l.report(ctx, true))
	for err == nil {
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-heartbeat.C:
			err = l.beat(ctx)
		case <-l.beatWake:
			err = l.beat(ctx)
		case <-again.C:
			err = l.report(ctx, true)
		case <-l.reportWake:
			err = l.report(ctx, false)
		case <-l.answers.Ready():
			err = l.send(ctx)
		}
	}
	return cmp.Or(context.Cause(ctx), err)
}

// send sends the answers that wait, and then messages. Only serve calls it.
func (l *agentLink) send(ctx context.Context, messages ...wire.Message) error {
	return wire.SendAll(ctx, l.link, append(l.answers.Take(), messages...), l.agent.cfg.Timing.Request)
}

// beat extends every lease that runs here.
func (l *agentLink) beat(ctx context.Context) error {
	b := beat{sent: time.Now()}
	m := &wire.Beat{}
	l.agent.mu.Lock()
	m.Closing = l.agent.closing
	for lease, at := range l.agent.attempts {
		if at.phase == phaseRunning && at.synced.Load() {
			work, note := at.life.Heartbeat()
			b.leases = append(b.leases, lease)
			m.Leases = append(m.Leases, wire.Progress{Lease: lease, Bytes: at.tail.Total(), Work: work, Note: note})
		}
	}
	l.agent.mu.Unlock()
	l.mu.Lock()
	l.seq++
	m.Seq = l.seq
	l.beats[l.seq] = b
	delete(l.beats, l.seq-maxUnansweredBeats)
	l.mu.Unlock()
	return l.send(ctx, wire.Message{Beat: m})
}

// maxUnansweredBeats bounds what a silent daemon can make an agent remember.
const maxUnansweredBeats = 64

// handlePulse applies the reply to a heartbeat. Listed leases are valid until TTL after the heartbeat
// was sent; the others are lost.
func (l *agentLink) handlePulse(p wire.Pulse) {
	l.mu.Lock()
	b, ok := l.beats[p.Seq]
	delete(l.beats, p.Seq)
	l.mu.Unlock()
	if !ok {
		return
	}
	a := l.agent
	alive := setOf(p.Alive)
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, lease := range b.leases {
		at := a.attempts[lease]
		if at == nil || at.phase != phaseRunning {
			continue
		}
		if !alive[lease] {
			a.lose(lease)
			continue
		}
		deadline := b.sent.Add(l.welcome.TTL - a.cfg.Timing.Margin)
		at.kill.Reset(time.Until(deadline))
		at.life.SetDeadline(deadline)
	}
}

// report sends the reports that were never sent or, with again, all of them. With again it also
// repeats unanswered acceptances: if the database committed one and the daemon missed the commit, no
// dispatch would mention it again and its slot would stay taken.
func (l *agentLink) report(ctx context.Context, again bool) error {
	a := l.agent
	var out []wire.Message
	a.mu.Lock()
	for _, at := range a.attempts {
		switch {
		case at.phase == phaseEnded && (again || !at.reported):
			at.reported = true
			out = append(out, at.report)
		case again && at.phase == phaseAccepted && time.Since(at.answered) >= a.cfg.Timing.Retry:
			out = append(out, wire.Message{Answer: &wire.Answer{Lease: at.offer.Lease, Verdict: wire.Accepted}})
		}
	}
	a.mu.Unlock()
	return l.send(ctx, out...)
}

// read handles the daemon's messages and returns why the link closed.
func (l *agentLink) read(ctx context.Context) error {
	for {
		m, err := l.link.Receive(ctx)
		if err != nil {
			return fmt.Errorf("receive: %w", err)
		}
		if err := l.handle(m); err != nil {
			if broken := l.agent.journal.Failed(); broken != nil {
				l.agent.fail(broken)
			}
			return err
		}
	}
}

func (l *agentLink) handle(m wire.Message) error {
	a := l.agent
	switch {
	case m.Offer != nil:
		answer, err := a.answerOffer(*m.Offer)
		if err != nil {
			return err
		}
		if !l.answers.Post(answer) {
			return errors.New("the daemon does not read")
		}
	case m.Start != nil:
		return a.start(*m.Start, l.welcome.TTL)
	case m.Pulse != nil:
		l.handlePulse(*m.Pulse)
	case m.Completed != nil:
		return a.settle(*m.Completed)
	case m.Cancel != nil:
		a.mu.Lock()
		defer a.mu.Unlock()
		if at := a.attempts[m.Cancel.Lease]; at != nil {
			at.end(errCancelled)
		}
	case m.Drain != nil:
		a.mu.Lock()
		defer a.mu.Unlock()
		a.draining = m.Drain.On
	case m.Goodbye != nil:
		return fmt.Errorf("the daemon closed the link: %s", m.Goodbye.Reason)
	}
	return nil // a message of a newer daemon
}

func setOf(ids []string) map[string]bool {
	s := make(map[string]bool, len(ids))
	for _, id := range ids {
		s[id] = true
	}
	return s
}
