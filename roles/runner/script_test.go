// These tests run an agent against a daemon that they script message by message.

package runner_test

import (
	"context"
	"errors"
	"io"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/roles/runner/runnertest"
)

// scripted is the daemon's end of an agent connection, controlled by the test.
type scripted struct {
	t      *testing.T
	links  chan runner.Link
	serve  func(wire.Frames)           // serves transfer streams; nil refuses them
	change []func(*runner.AgentConfig) // changes to the agents' configuration
}

func (s scripted) Dial(context.Context, string) (runner.Uplink, error) {
	a, b := runnertest.Pipe(s.serve)
	select {
	case s.links <- b:
		return a, nil
	default:
		return nil, errors.New("connection refused")
	}
}

// hangingUp is a dialer for one agent, which stops working once hangUp is called.
type hangingUp struct {
	scripted
	mu   sync.Mutex
	last runner.Uplink
	done bool
}

func (h *hangingUp) Dial(ctx context.Context, address string) (runner.Uplink, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.done {
		return nil, errors.New("connection refused")
	}
	link, err := h.scripted.Dial(ctx, address)
	h.last = link
	return link, err
}

func (h *hangingUp) hangUp() {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.done = true; h.last != nil {
		h.last.Close()
	}
}

// script runs an agent against a scripted daemon, and returns its first connection once the handshake is done.
func script(t *testing.T, dir string, ex runner.Executor, welcome runner.Welcome) (runner.Link, scripted, func()) {
	t.Helper()
	s := scripted{t: t, links: make(chan runner.Link, 1)}
	l, stop := s.run(dir, ex, welcome)
	return l, s, stop
}

// run starts an agent, and returns its first connection once the handshake is done.
func (s scripted) run(dir string, ex runner.Executor, welcome runner.Welcome) (runner.Link, func()) {
	t := s.t
	// This dialer disconnects when the agent stops. Otherwise the agent would wait for replies to its reports, which the scripted daemon
	// never sends. A short Timing.Request is no alternative: it is also the write timeout, so the connection would break on a slow machine.
	dialer := &hangingUp{scripted: s}
	cfg := runner.AgentConfig{Endpoints: []string{"127.0.0.1:1"}, Dialer: dialer, Dir: dir, Slots: 2, Executor: ex, Disk: 64 << 20, Timing: quick}
	cfg.Timing.Request = soon
	cfg.Phase = func(part string) {
		if part == "reporting finished jobs" {
			time.AfterFunc(300*time.Millisecond, dialer.hangUp)
		}
	}
	for _, change := range s.change {
		change(&cfg)
	}
	a, err := runner.NewAgent(cfg)
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() { defer close(ended); require.NoError(t, a.Run(ctx)) }()
	stop := func() { cancel(); <-ended }
	t.Cleanup(stop)
	return s.accept(welcome), stop
}

func (s scripted) accept(w runner.Welcome) runner.Link {
	l := <-s.links
	m, err := l.Receive(s.t.Context())
	require.NoError(s.t, err)
	require.NotNil(s.t, m.Hello)
	if w.TTL == 0 {
		w.TTL, w.Every = quick.LeaseTTL, time.Hour
	}
	require.NoError(s.t, l.Send(s.t.Context(), runner.Message{Welcome: &w}))
	return l
}

// say sends one message to the agent. See hear for receiving one.
func say(t *testing.T, l runner.Link, m runner.Message) {
	t.Helper()
	require.NoError(t, l.Send(t.Context(), m))
}

func hear[T any](t *testing.T, l runner.Link, pick func(runner.Message) *T) T {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), soon)
	defer cancel()
	for {
		m, err := l.Receive(ctx)
		require.NoError(t, err)
		if v := pick(m); v != nil {
			return *v
		}
	}
}

// answerTo returns a message filter that selects the agent's answer to the offer of the given lease. Tests
// pass it to the helper `hear`, because the agent may resend its answers for other leases at any time.
func answerTo(lease string) func(runner.Message) *runner.Answer {
	return func(m runner.Message) *runner.Answer {
		if m.Answer == nil || m.Answer.Lease != lease {
			return nil
		}
		return m.Answer
	}
}

func order(lease string, generation, epoch int) *runner.Offer {
	return &runner.Offer{Lease: lease, Role: 1, Generation: fsmGeneration(generation), Epoch: fsmEpoch(epoch), Job: "job-" + lease, Attempt: 1, Timeout: time.Hour, Steps: []model.Step{{Argv: []string{"x"}}}}
}

// The agent compares each offer's (generation, epoch) with the highest that it has seen. It accepts an
// equal one, and remembers the highest across a restart.
func TestAgentRefusesStaleEpochsEvenAfterARestart(t *testing.T) {
	dir := t.TempDir()
	ex := newGate()
	l, _, stop := script(t, dir, ex, runner.Welcome{})
	verdict := func(l runner.Link, lease string, generation, epoch int) wire.Verdict {
		say(t, l, runner.Message{Offer: order(lease, generation, epoch)})
		return hear(t, l, answerTo(lease)).Verdict
	}
	require.Equal(t, runner.Accepted, verdict(l, "l1", 1, 5))
	require.Equal(t, wire.Reread, verdict(l, "l2", 1, 4))
	require.Equal(t, runner.Accepted, verdict(l, "l2", 1, 5))
	require.Equal(t, wire.Busy, verdict(l, "l3", 1, 6), "both slots are taken; the mark rises all the same")
	require.Equal(t, wire.Reread, verdict(l, "l4", 1, 5))
	require.Equal(t, runner.Accepted, verdict(l, "l1", 1, 6), "a repeated order is accepted again and starts nothing")

	// The agent must drop a running lease of an older generation, and keep one of the current generation.
	say(t, l, runner.Message{Start: &runner.Start{Lease: "l1", Granted: true}})
	say(t, l, runner.Message{Start: &runner.Start{Lease: "l1", Granted: true}})
	require.Eventually(t, func() bool { return ex.starts("l1") == 1 }, soon, time.Millisecond)
	require.Equal(t, runner.Accepted, verdict(l, "l5", 2, 1), "l2 had not begun and holds no slot any more")
	require.Equal(t, "l1", hear(t, l, func(m runner.Message) *wire.Release { return m.Release }).Lease)
	require.Equal(t, wire.Reread, verdict(l, "l6", 1, 99), "an older generation, whatever its epoch")
	stop()

	l, _, _ = script(t, dir, ex, runner.Welcome{})
	require.Equal(t, wire.Reread, verdict(l, "l7", 1, 99))
	require.Equal(t, runner.Accepted, verdict(l, "l8", 2, 1))
	say(t, l, runner.Message{Offer: order("l1", 2, 1)})
	require.Equal(t, "l1", hear(t, l, func(m runner.Message) *wire.Release { return m.Release }).Lease, "started before: given up, not run")
	require.Equal(t, 1, ex.starts("l1"))
}

// If no heartbeat is answered, the agent kills its job Timing.Margin before the lease can expire.
func TestAgentKillsAJobBeforeItsLeaseExpires(t *testing.T) {
	killed := make(chan time.Time, 1)
	ex := runner.ExecutorFunc(func(ctx context.Context, _ runner.Task, _ io.Writer) runner.Exit {
		<-ctx.Done()
		killed <- time.Now()
		return runner.Exit{Signal: "killed"}
	})
	ttl := quick.Margin + 500*time.Millisecond
	l, _, _ := script(t, t.TempDir(), ex, runner.Welcome{TTL: ttl, Every: 50 * time.Millisecond})
	began := time.Now()
	say(t, l, runner.Message{Offer: order("l1", 1, 1)})
	hear(t, l, answerTo("l1"))
	say(t, l, runner.Message{Start: &runner.Start{Lease: "l1", Granted: true}})
	var last time.Time // Answered heartbeats keep the job running past its first deadline.
	for time.Since(began) < ttl {
		sent := time.Now()
		b := hear(t, l, func(m runner.Message) *runner.Beat { return m.Beat })
		if len(b.Leases) == 1 {
			say(t, l, runner.Message{Pulse: &wire.Pulse{Seq: b.Seq, Alive: []string{"l1"}}})
			last = sent
		}
	}
	select {
	case at := <-killed:
		require.Greater(t, at.Sub(began), ttl-quick.Margin, "heartbeats extended it")
		require.Less(t, at.Sub(last), ttl, "killed before the lease could end")
	case <-time.After(soon):
		require.Fail(t, "the job outlives its lease")
	}
	r := hear(t, l, func(m runner.Message) *wire.Release { return m.Release })
	require.True(t, strings.Contains(r.Reason, "could not be extended"), r.Reason)
}

// The daemon confirms an agent's leases when it replies to a heartbeat, and after a reconnect. The
// agent must kill any job whose lease is not confirmed.
func TestAgentKillsAJobWithAnUnconfirmedLease(t *testing.T) {
	t.Parallel()
	ex := newGate()
	l, s, _ := script(t, t.TempDir(), ex, runner.Welcome{TTL: quick.LeaseTTL, Every: 20 * time.Millisecond})
	for _, lease := range []string{"l1", "l2"} {
		say(t, l, runner.Message{Offer: order(lease, 1, 1)})
		hear(t, l, answerTo(lease))
		say(t, l, runner.Message{Start: &runner.Start{Lease: lease, Granted: true}})
	}
	b := hear(t, l, func(m runner.Message) *runner.Beat {
		if m.Beat != nil && len(m.Beat.Leases) == 2 {
			return m.Beat
		}
		return nil
	})
	say(t, l, runner.Message{Pulse: &wire.Pulse{Seq: b.Seq, Alive: []string{"l2"}}})
	release := func(m runner.Message) *wire.Release { return m.Release }
	require.Equal(t, "l1", hear(t, l, release).Lease)
	say(t, l, runner.Message{Completed: &runner.Completed{Lease: "l1"}})
	require.NoError(t, l.Close())
	l = s.accept(runner.Welcome{}) // The daemon's Welcome message confirms none of the agent's leases.
	require.Equal(t, "l2", hear(t, l, release).Lease)
}

// An agent must resend a job's completion message until the daemon replies, both on the same connection and after reconnecting.
func TestAgentResendsACompletionUntilTheDaemonReplies(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	ex := newGate()
	ex.let()
	l, s, _ := script(t, dir, ex, runner.Welcome{})
	say(t, l, runner.Message{Offer: order("l1", 1, 1)})
	hear(t, l, answerTo("l1"))
	say(t, l, runner.Message{Start: &runner.Start{Lease: "l1", Granted: true}})
	complete := func(m runner.Message) *runner.Complete { return m.Complete }
	for range 2 {
		require.Equal(t, model.Succeeded, hear(t, l, complete).Outcome)
	}
	require.NoError(t, l.Close())
	l = s.accept(runner.Welcome{Keep: []string{"l1"}})
	require.Equal(t, []byte("done\n"), hear(t, l, complete).Tail)
	require.Empty(t, entries(t, dir, runner.EntryClose))
	say(t, l, runner.Message{Completed: &runner.Completed{Lease: "l1", Accepted: true}})
	require.Eventually(t, func() bool { return len(entries(t, dir, runner.EntryClose)) == 1 }, soon, time.Millisecond)
}

func TestSecondAgentOnTheSameDirectoryIsRefused(t *testing.T) {
	dir := t.TempDir()
	script(t, dir, newGate(), runner.Welcome{})
	b, err := runner.NewAgent(runner.AgentConfig{Endpoints: []string{"x:1"}, Dialer: scripted{}, Dir: dir, Slots: 1, Executor: newGate()})
	require.NoError(t, err)
	require.ErrorContains(t, b.Run(t.Context()), "in use by another agent process")
}
