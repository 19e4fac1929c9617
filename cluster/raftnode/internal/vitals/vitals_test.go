// This file tests which daemon is declared too slow, given the latencies that each one has measured second by second.

package vitals

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/fsm"
)

// lasting returns one sample of the given latency for each second.
func lasting(seconds int, milliseconds time.Duration) []time.Duration {
	return slices.Repeat([]time.Duration{milliseconds * time.Millisecond}, seconds)
}

func TestDiagnoseFindsTheSlowDaemon(t *testing.T) {
	type samples = [][]time.Duration
	fast, slow := lasting(60, 2), lasting(60, 600)
	busy := slices.Repeat(slices.Concat(fast[:11], lasting(4, 150)), 4)
	for name, c := range map[string]struct {
		daemons     samples
		othersIdle  bool
		firstIsSick bool
	}{
		"all are fast":                  {daemons: samples{fast, fast, fast}},
		"one is slow":                   {daemons: samples{slow, fast, fast}, firstIsSick: true},
		"one is slow and one is dead":   {daemons: samples{slow, fast}, firstIsSick: true},
		"slow with one quick answer":    {daemons: samples{slices.Concat(slow, fast[:1], slow[:9]), fast, fast}, firstIsSick: true},
		"slow with one failure":         {daemons: samples{slices.Concat(slow, lasting(1, 0), slow[:9]), fast, fast}, firstIsSick: true},
		"another has one slow answer":   {daemons: samples{slow, slices.Concat(fast, slow[:1]), fast}, firstIsSick: true},
		"the others have peaks":         {daemons: samples{slow, busy, busy}, firstIsSick: true},
		"slow for twenty seconds":       {daemons: samples{slices.Concat(fast, slow[:20]), fast, fast}},
		"slow since its start":          {daemons: samples{slow[:20], fast, fast}},
		"recovered":                     {daemons: samples{slices.Concat(slow, fast[:3]), fast, fast}},
		"back from an outage":           {daemons: samples{slices.Concat(slow, lasting(60, 0), slow[:1]), fast, fast}},
		"much worse, but fast enough":   {daemons: samples{lasting(60, 40), fast, fast}},
		"slow, but not much worse":      {daemons: samples{slow, lasting(60, 200), fast}},
		"all are slow":                  {daemons: samples{slow, slow, slow}},
		"two are slow":                  {daemons: samples{slow, slow, fast}},
		"the other has recovered first": {daemons: samples{slow, slices.Concat(slow, fast[:10])}},
		"the other has just started":    {daemons: samples{slow, nil}},
		"the only daemon":               {daemons: samples{slow}},
		"the last one that can work":    {daemons: samples{slow, fast, fast}, othersIdle: true},
	} {
		for what, vitals := range map[string]func(Range) Vitals{
			"an fsync":                          func(r Range) Vitals { return Vitals{Disk: r} },
			"a write to PostgreSQL":             func(r Range) Vitals { return Vitals{Postgres: r} },
			"a round trip to the nearest voter": func(r Range) Vitals { return Vitals{Links: r} },
		} {
			var daemons []Daemon
			for i, measured := range c.daemons {
				var s Series
				for _, sample := range measured {
					s.Add(sample)
				}
				daemons = append(daemons, Daemon{Node: fsm.NodeID{byte(i + 1)}, Vitals: vitals(s.Range()), CanWork: i == 0 || !c.othersIdle})
			}
			var want Diagnosis
			if c.firstIsSick {
				want = Diagnosis{Node: daemons[0].Node, Reason: what + " takes 600ms, and usually at most 2ms on the other daemons"}
			}
			require.Equal(t, want, Diagnose(daemons), name)
		}
	}
}

func TestDiagnoseBlamesNoDaemonIfEachIsSlowInADifferentWay(t *testing.T) {
	fast, slow := Range{Best: time.Millisecond, Worst: time.Millisecond}, Range{Best: time.Second, Worst: time.Second}
	require.Zero(t, Diagnose([]Daemon{
		{Node: fsm.NodeID{1}, CanWork: true, Vitals: Vitals{Disk: slow, Postgres: fast}},
		{Node: fsm.NodeID{2}, CanWork: true, Vitals: Vitals{Disk: fast, Postgres: slow}},
	}))
}

func TestBriefLatencySpikesOfTheOthersDoNotHideASickDaemon(t *testing.T) {
	slow := Vitals{Postgres: Range{Best: 200 * time.Millisecond, Median: 200 * time.Millisecond, Worst: 200 * time.Millisecond}}
	busy := Vitals{Postgres: Range{Best: time.Millisecond, Median: 2 * time.Millisecond, Worst: 100 * time.Millisecond}}
	require.Equal(t, fsm.NodeID{1}, Diagnose([]Daemon{
		{Node: fsm.NodeID{1}, CanWork: true, Vitals: slow}, {Node: fsm.NodeID{2}, CanWork: true, Vitals: busy},
	}).Node)
}

func TestDiagnoseBlamesOnlyADaemonWithMuchHigherPacketLoss(t *testing.T) {
	const unknown = -1.0
	losing := func(seconds int, share float64) []float64 { return slices.Repeat([]float64{share}, seconds) }
	none, many := losing(60, 0), losing(60, 0.15)
	reconnected := slices.Concat(many, losing(10, unknown), many[:1])
	back := slices.Concat(many, losing(60, unknown), many[:1])
	for name, c := range map[string]struct {
		daemons     [][]float64
		firstIsSick bool
	}{
		"one loses many":                  {[][]float64{many, none, none}, true},
		"and has reconnected":             {[][]float64{reconnected, none, none}, true},
		"for twenty seconds":              {[][]float64{slices.Concat(none, many[:20]), none, none}, false},
		"it has recovered":                {[][]float64{slices.Concat(many, none[:1]), none, none}, false},
		"it is back from an outage":       {[][]float64{back, none, none}, false},
		"one loses a few":                 {[][]float64{losing(60, 0.03), none, none}, false},
		"the whole network loses many":    {[][]float64{many, losing(60, 0.1), losing(60, 0.1)}, false},
		"two daemons share one bad link":  {[][]float64{many, many}, false},
		"the others have not counted yet": {[][]float64{many, nil, nil}, false},
	} {
		var daemons []Daemon
		for i, measured := range c.daemons {
			var s LossSeries
			for _, share := range measured {
				s.Add(share, share != unknown)
			}
			d := Daemon{Node: fsm.NodeID{byte(i + 1)}, Vitals: Vitals{Loss: s.Loss()}, CanWork: true}
			daemons = append(daemons, d)
		}
		var want Diagnosis
		if c.firstIsSick {
			want = Diagnosis{Node: daemons[0].Node, Reason: "it loses 15 % of its packets, and the other daemons at most 1 %"}
		}
		require.Equal(t, want, Diagnose(daemons), name)
	}
}
