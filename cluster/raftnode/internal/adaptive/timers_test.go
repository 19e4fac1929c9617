// This file checks that the timers grow after slow writes, failed elections and pauses, and return to normal afterwards.

package adaptive

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

const (
	ms     = time.Millisecond
	second = time.Second
)

func TestTimersAdaptToDiskLatency(t *testing.T) {
	defaults := Timers{500 * ms, 500 * ms, 500 * ms, 500 * ms}
	long := Timers{10 * second, 10 * second, 5 * second, 500 * ms}
	for name, c := range map[string]struct {
		configured Timers
		trouble    Trouble
		want       Timers
	}{
		"calm":                  {defaults, Trouble{}, defaults},
		"an ordinary disk":      {defaults, Trouble{Sync: 10 * ms}, defaults},
		"a slow disk":           {defaults, Trouble{Sync: 151 * ms}, Timers{500 * ms, 2400 * ms, 500 * ms, 1400 * ms}},
		"a hung disk":           {defaults, Trouble{Sync: time.Hour}, Timers{500 * ms, 16 * second, 500 * ms, 4500 * ms}},
		"two failed elections":  {defaults, Trouble{FailedElections: 2}, Timers{500 * ms, 2 * second, 500 * ms, 500 * ms}},
		"many failed elections": {defaults, Trouble{FailedElections: 1000}, Timers{2 * second, 16 * second, 2 * second, 2 * second}},
		"two lapses":            {defaults, Trouble{Lapses: 2}, defaults},
		"three lapses":          {defaults, Trouble{Lapses: 3}, Timers{2 * second, 2 * second, 2 * second, 2 * second}},
		"long settings stay":    {long, Trouble{Lapses: 3}, Timers{10 * second, 10 * second, 5 * second, 5 * second}},
	} {
		require.Equal(t, c.want, Adapt(c.configured, c.trouble), name)
	}
}

// observed wraps a History, and feeds it four observations per second.
type observed struct {
	History
	Observation
}

func newObserved(ownsRole bool) *observed {
	o := &observed{Observation: Observation{Now: time.Unix(1, 0), Term: 7, OwnsRole: ownsRole}}
	o.pass(second, true)
	return o
}

func (o *observed) pass(d time.Duration, confirmed bool) {
	for range d / (250 * ms) {
		if o.Now = o.Now.Add(250 * ms); confirmed {
			o.Confirmed = o.Now
		}
		o.Overdue = o.Now.Sub(o.Confirmed) > 500*ms
		o.Observe(o.Observation)
	}
}

func TestFailedElectionCountResetsOnceALeaderIsStable(t *testing.T) {
	o := newObserved(false)
	o.pass(time.Hour, false)
	require.Zero(t, o.FailedElections(), "a node that is cut off sees no election")
	for want := 1; want <= 3; want++ {
		o.Term += 5
		o.pass(second, false)
		require.Equal(t, want, o.FailedElections())
	}
	o.pass(30*second, true)
	require.Equal(t, 2, o.FailedElections(), "the last election has succeeded")
	o.pass(time.Minute, true)
	require.Zero(t, o.FailedElections())
}

func TestQuickLeadershipTransfersDoNotCountAsFailedElections(t *testing.T) {
	o := newObserved(false)
	for range 10 {
		o.AppliedTerm = o.Term
		o.Term++
		o.pass(250*ms, false)
	}
	o.pass(second, true)
	require.Zero(t, o.FailedElections())
}

func TestNodeCountsOnlyBriefQuorumLossesWhileItOwnsARole(t *testing.T) {
	for name, c := range map[string]struct {
		ownsRole bool
		silence  time.Duration
		want     int
	}{
		"a pause":                {true, second, 1},
		"an unnoticed pause":     {true, 250 * ms, 0},
		"an outage":              {true, 10 * second, 0},
		"a pause without a role": {false, second, 0},
	} {
		o := newObserved(c.ownsRole)
		o.pass(c.silence, false)
		o.pass(second, true)
		require.Equal(t, c.want, o.Lapses(), name)
		o.pass(LapseMemory, true)
		require.Zero(t, o.Lapses(), name)
	}
}
