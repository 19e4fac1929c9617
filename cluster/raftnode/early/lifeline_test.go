// This file tests early elections after a follower's TCP connection to the leader has closed. The follower then
// skips the usual wait for the leader to fall silent. All other conditions for an early election still apply.

package early

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/fsm"
)

func TestClosedLeaderConnectionSpeedsUpButCannotCauseAnElection(t *testing.T) {
	const ms = time.Millisecond
	for name, change := range map[string]func(*scene){
		"closed and refused":          func(*scene) {},
		"an append was in flight":     func(c *scene) { c.s.Appended = c.sight.Closed.Add(ms) },
		"not closed":                  func(c *scene) { c.sight.Closed, c.wants = time.Time{}, Appending },
		"closed by another process":   func(c *scene) { c.sight.ClosedBy, c.wants = process(9), Appending },
		"not refused":                 func(c *scene) { c.sight.Refused, c.wants = time.Time{}, Appending },
		"refused before the close":    func(c *scene) { c.sight.Refused, c.wants = c.sight.Closed.Add(-ms), Appending },
		"an append after the refusal": func(c *scene) { c.s.Appended, c.wants = c.sight.Refused.Add(1), Appending },
		"appends go on, refused between them": func(c *scene) {
			c.s.Appended = c.sight.Closed.Add(inFlight + 1)
			c.sight.Refused, c.now, c.wants = c.s.Appended.Add(ms), c.s.Appended.Add(2*ms), Appending
		},
		"no echo before":          func(c *scene) { c.sight.EchoOf, c.wants = fsm.IncarnationID{}, NoEcho },
		"nobody else says so":     func(c *scene) { c.votes, c.wants = nil, Minority },
		"a campaign a moment ago": func(c *scene) { c.rest.Campaigned, c.wants = c.now.Add(-time.Second), Resting },
	} {
		t.Run(name, func(t *testing.T) {
			c := gone()
			c.sight.Closed, c.sight.ClosedBy, c.sight.Refused, c.now = zero.Add(5*ms), process(3), zero.Add(7*ms), zero.Add(8*ms)
			change(&c)
			require.Equal(t, c.wants, c.decide())
		})
	}
}

// lifelines provides in-memory replacements for the TCP connections to the leader, and can close the newest one.
type lifelines struct{ far atomic.Pointer[net.Conn] }

func (l *lifelines) attach(out *Outside) {
	out.Lifeline = func(context.Context, string) (net.Conn, error) {
		near, far := net.Pipe()
		l.far.Store(&far)
		of := process(3)
		go func() { _, _ = far.Write(append([]byte("Forgeyard lifeline 1"), of[:]...)) }()
		return near, nil
	}
}

func (l *lifelines) close() { _ = (*l.far.Load()).Close() }

func TestClosedTCPConnectionRevealsADeadLeaderImmediately(t *testing.T) {
	for alive := 1050 * time.Millisecond; alive < 3*time.Second; alive += 170 * time.Millisecond {
		for _, portLater := range []time.Duration{0, 3 * time.Millisecond} {
			synctest.Test(t, func(t *testing.T) {
				var l lifelines
				sim, w, _, die := watch(t, l.attach)
				<-time.After(alive)
				if portLater > 0 { // The kernel closes a dead process's UDP port after its TCP connection.
					sim.CutOneWay(watches, leads)
				}
				die()
				l.close()
				<-time.After(portLater)
				sim.Heal(watches, leads)
				<-time.After(10 * time.Millisecond)
				require.True(t, w.Testify().Gone)
			})
		}
	}
}

func TestClosedTCPConnectionDoesNotDeposeALiveLeader(t *testing.T) {
	for name, fault := range map[string]func(*lone, func(bool)){
		"it is paused":              func(engine *lone, _ func(bool)) { engine.fallSilent() },
		"its questions are refused": func(_ *lone, reject func(bool)) { reject(true) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var l lifelines
				sim, w, engine, _ := watch(t, l.attach)
				<-time.After(1300 * time.Millisecond)
				first := l.far.Load()
				fault(engine, func(on bool) { sim.Reject(leads, on) })
				l.close()
				for range 2000 {
					<-time.After(time.Millisecond)
					require.False(t, w.Testify().Gone)
				}
				require.NotSame(t, first, l.far.Load(), "another lifeline is held")
			})
		})
	}
}

// Followers normally detect the leader's death through a TCP connection. A firewall, or a leader with
// an older Forgeyard version, may refuse that connection.
func TestEarlyElectionWorksWithoutATCPConnectionToTheLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var dials atomic.Int32
		_, w, _, die := watch(t, func(out *Outside) {
			out.Lifeline = func(context.Context, string) (net.Conn, error) { dials.Add(1); return nil, net.ErrClosed }
		})
		<-time.After(time.Minute)
		require.EqualValues(t, 6, dials.Load(), "the attempts back off")
		die()
		<-time.After(Silence + 5*time.Millisecond)
		require.True(t, w.Testify().Gone)
	})
}

// busy is a fake Raft node that refuses the first request to start an election, and accepts the second.
type busy struct {
	lone
	orders int
}

func (b *busy) Campaign(ctx context.Context, _ Standing) error {
	if b.orders++; b.orders > 1 {
		return nil
	}
	<-ctx.Done()
	return ctx.Err()
}

func TestCampaignRequestIsRetriedAfterATimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		engine := &busy{}
		require.NoError(t, (&Watch{engine: engine}).requestCampaign(t.Context(), Standing{}))
		require.Equal(t, 2, engine.orders)
	})
}
