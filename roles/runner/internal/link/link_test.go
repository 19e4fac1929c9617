// These tests cover the handling of the daemon's replies to Hello and to heartbeats.

package link

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wiretest"
)

var timing = wire.Timing{}.WithDefaults()

func TestAgentRefusesAnInvalidWelcomeMessage(t *testing.T) {
	for name, c := range map[string]struct {
		answer wire.Message
		want   string
	}{
		"goodbye":                      {wire.Message{Goodbye: &wire.Goodbye{Reason: "no database"}}, "refused: no database"},
		"another message":              {wire.Message{Pulse: &wire.Pulse{}}, "valid Welcome"},
		"no heartbeats":                {wire.Message{Welcome: &wire.Welcome{TTL: time.Minute}}, "valid Welcome"},
		"leases end within the margin": {wire.Message{Welcome: &wire.Welcome{TTL: timing.Margin, Every: time.Second}}, "valid Welcome"},
	} {
		t.Run(name, func(t *testing.T) {
			agent, daemon := wiretest.Pipe(nil)
			require.NoError(t, daemon.Send(t.Context(), c.answer))
			_, err := New(Config{Timing: timing}).greet(t.Context(), agent, nil)
			require.ErrorContains(t, err, c.want)
		})
	}
}

// twoLeases is a fake Leases with the running leases a and b. It records which of them the link extends or drops.
type twoLeases struct {
	Leases
	extended, dropped []string
	deadline          time.Time
}

func (*twoLeases) Heartbeat() wire.Beat {
	return wire.Beat{Leases: []wire.Progress{{Lease: "a"}, {Lease: "b"}}}
}
func (l *twoLeases) Drop(ids []string)                       { l.dropped = ids }
func (l *twoLeases) Extend(ids []string, deadline time.Time) { l.extended, l.deadline = ids, deadline }

func TestLeaseExtensionCountsFromTheHeartbeatSendTime(t *testing.T) {
	for name, c := range map[string]struct {
		pulse             wire.Pulse
		extended, dropped []string
	}{
		"both are alive":              {wire.Pulse{Seq: 1, Alive: []string{"b", "a"}}, []string{"a", "b"}, nil},
		"one is lost":                 {wire.Pulse{Seq: 1, Alive: []string{"b"}}, []string{"b"}, []string{"a"}},
		"a lease that was not listed": {wire.Pulse{Seq: 1, Alive: []string{"c"}}, nil, []string{"a", "b"}},
		"an unknown heartbeat":        {wire.Pulse{Seq: 2, Alive: []string{"a"}}, nil, nil},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				agent, _ := wiretest.Pipe(nil)
				leases, sent := &twoLeases{}, time.Now()
				s := newSession(Config{Timing: timing}, "d:1", agent, wire.Welcome{TTL: time.Minute}, leases)
				require.NoError(t, s.beat(t.Context()))
				time.Sleep(20 * time.Second)
				require.NoError(t, s.handle(wire.Message{Pulse: &c.pulse}))
				require.Equal(t, c.extended, leases.extended)
				require.Equal(t, c.dropped, leases.dropped)
				if c.extended != nil {
					require.Equal(t, time.Minute-timing.Margin, leases.deadline.Sub(sent))
				}
			})
		})
	}
}
