// This file runs a Watch, which detects a leader's death, on a simulated network. It checks what the Watch has observed when the leader's process dies.

package early

import (
	"context"
	"log/slog"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/testkit/netsim"
	"github.com/forgeyard/forgeyard/transport/echo"
)

// lone is a fake Raft follower that gets no replies from the other voters. It stays in contact with its leader until fallSilent is called.
type lone struct{ silent atomic.Pointer[time.Time] }

func (l *lone) fallSilent() {
	now := time.Now()
	l.silent.Store(&now)
}

func (l *lone) Standing() Standing {
	s := gone().s
	s.Appended = time.Now()
	if at := l.silent.Load(); at != nil {
		s.Appended = *at
	}
	return s
}

func (*lone) Ask(context.Context, fsm.NodeID) (Testimony, error) { return Testimony{}, net.ErrClosed }
func (*lone) Campaign(context.Context, Standing) error           { return net.ErrClosed }

const leads, watches = "10.0.0.3:1", "10.0.0.1:1"

// watch makes a voter watch a leader on a simulated network until the test ends. The last
// return value is a function that kills the leader's process.
func watch(t *testing.T, change ...func(*Outside)) (sim *netsim.Network, w *Watch, engine *lone, die func()) {
	sim = netsim.New(1)
	sim.Delay(time.Millisecond, time.Millisecond)
	port := sim.Listen(leads)
	go func() {
		for buf := make([]byte, 256); ; {
			n, from, err := port.ReadFrom(buf)
			if err != nil {
				return
			}
			if out, ok := echo.Answer(buf[:n], process(3)); ok {
				_, _ = port.WriteTo(out, from)
			}
		}
	}()
	engine = &lone{}
	out := Outside{
		Dial:    func(to string) (net.Conn, error) { return sim.Dial(watches, to), nil },
		Resolve: func(fsm.NodeID) (string, bool) { return leads, true },
	}
	for _, c := range change {
		c(&out)
	}
	w = New(node(1), engine, out, slog.New(slog.DiscardHandler), time.Now)
	ctx, stop := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() { defer close(ended); w.Run(ctx) }()
	t.Cleanup(func() { stop(); <-ended; _ = port.Close() })
	return sim, w, engine, func() {
		engine.fallSilent()
		require.NoError(t, port.Close())
	}
}

// One lost probe reply must not prevent an early election. However soon after the loss the leader
// dies, a refused probe must still count as evidence of its death.
func TestDeadLeaderIsDetectedDespiteOneLostProbeReply(t *testing.T) {
	for later := 100 * time.Millisecond; later < 2*time.Second; later += 100 * time.Millisecond {
		synctest.Test(t, func(t *testing.T) {
			sim, w, _, die := watch(t)
			<-time.After(echoEvery / 2)
			sim.CutOneWay(leads, watches)
			<-time.After(echoEvery/2 + echoWait)
			require.Equal(t, 1, sim.Stopped(leads, watches), "no answer was lost")
			sim.Heal(leads, watches)
			<-time.After(later)
			die()
			<-time.After(2 * Silence)
			require.True(t, w.Testify().Gone, "dead %v after a lost answer", later)
		})
	}
}

// The Watch detects a dead leader by an ICMP "port unreachable" error. The kernel rate-limits those errors, and other traffic
// to the dead port uses up the allowance. So the Watch must probe early enough to get one error, and that one must suffice.
func TestDeadLeaderIsDetectedDespiteICMPRateLimiting(t *testing.T) {
	for alive := time.Second; alive < 2*time.Second; alive += 70 * time.Millisecond {
		synctest.Test(t, func(t *testing.T) {
			sim, w, _, die := watch(t)
			<-time.After(alive)
			die()
			<-time.After(AskAfter + 5*time.Millisecond)
			sim.LoseRefusals(true)
			require.False(t, w.Testify().Gone, "an append may still come")
			<-time.After(Silence - AskAfter)
			require.True(t, w.Testify().Gone)
		})
	}
}

// A port may refuse datagrams briefly while its process is alive, for example while
// firewall rules are loaded. That must not count as its death.
func TestLeaderIsNoLongerSuspectedOnceItAnswersAProbeAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sim, w, engine, _ := watch(t)
		<-time.After(time.Second)
		engine.fallSilent()
		sim.Reject(leads, true)
		<-time.After(AskAfter + 5*time.Millisecond)
		require.NotZero(t, sim.Stats().Refused)
		sim.Reject(leads, false)
		for range 100 {
			<-time.After(5 * time.Millisecond)
			require.False(t, w.Testify().Gone)
		}
		w.mu.Lock()
		defer w.mu.Unlock()
		require.Zero(t, w.rest, "it has not said so in between either")
	})
}

// If a dead leader is replaced only after Raft's normal election timeout, the log must explain why the election did not start sooner.
func TestLogExplainsWhyThereWasNoEarlyElection(t *testing.T) {
	var text strings.Builder
	w := New(node(1), &lone{}, Outside{}, slog.New(slog.NewTextHandler(&text, nil)), time.Now)
	silent := gone().s
	silent.Appended = time.Now().Add(-2 * Silence)
	appends := silent
	appends.Appended = time.Now()
	elects, follows := silent, appends
	elects.Leader, elects.Term = fsm.NodeID{}, silent.Term+1
	follows.Leader, follows.Term = node(2), silent.Term+1
	for _, c := range []struct {
		finding Finding
		next    []Standing
		says    string
	}{
		{NotRefused, []Standing{silent, elects, follows, follows}, `finding="the leader's port does not refuse"`},
		{Minority, []Standing{elects, follows}, `finding="no majority sees it"`},
		{NotRefused, []Standing{silent, appends, follows}, ""},
		{Campaign, []Standing{elects, follows}, ""},
	} {
		text.Reset()
		w.doubt = doubt{silent.about(), c.finding}
		for _, s := range c.next {
			w.conclude(s)
		}
		if c.says == "" {
			require.Empty(t, text.String())
			continue
		}
		require.Equal(t, 1, strings.Count(text.String(), "an unresponsive leader was replaced without an early election by this node"))
		require.Contains(t, text.String(), c.says)
	}
}
