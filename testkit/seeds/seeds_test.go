// This file runs the fixed seeds and tests the generation of schedules.

package seeds

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/sample"
)

// These are the lengths of the fault phase in an ordinary test run and in a chaos run.
const (
	shortFaultPhase = 6 * time.Second
	fullFaultPhase  = 30 * time.Second
)

// fixed lists seeds that together cover every kind of fault.
var fixed = [...]uint64{5425, 868, 2025, 1273, 2660}

// TestFixedRandomSeedsExerciseEveryKindOfFault runs the simulation with a fixed list of random seeds. Every fault
// in a seed's schedule must actually occur. Each expected effect of the faults must occur with at least one seed.
func TestFixedRandomSeedsExerciseEveryKindOfFault(t *testing.T) {
	sample.Long(t)
	total := NewTally()
	for _, seed := range sample.Of(fixed[:]...) {
		t.Run(fmt.Sprintf("seed-%d", seed), func(t *testing.T) { Run(t, Draw(seed, shortFaultPhase), total) })
	}
	if testing.Short() { // Skip this check under -short, because a single seed does not draw every kind of fault.
		return
	}
	// Also test killing the leader as the only fault. With other faults active, a regular election timeout
	// may fire first, so that no early election is observed.
	t.Run("only-the-leader-is-killed", func(t *testing.T) {
		Run(t, Schedule{Seed: 1, Length: shortFaultPhase, Steps: []Step{{At: 2 * time.Second, Kind: Kill, Who: Leader, Lasts: 3 * time.Second}}}, total)
	})
	t.Logf("what happened:\n%s", total)
	for _, kind := range slices.Concat(Kinds(), commonEffects()) {
		require.NotZero(t, total.Counts()[kind], "%s never happened", kind)
	}
}

// The simulator must restart a daemon that it stopped while writes to the daemon's log were hanging.
// Here the restart and the end of the hang are due at the same instant.
func TestSimulatorRestartsAStoppedDaemonDespiteAHungLog(t *testing.T) {
	sample.Long(t)
	Run(t, Schedule{Seed: 1, Length: 20 * time.Second, Steps: []Step{
		{At: time.Second, Kind: HungLog, Who: 1, Lasts: 15 * time.Second},
		{At: 2 * time.Second, Kind: Stop, Who: 1, Lasts: 14 * time.Second},
	}}, NewTally())
}

// drawRough generates a fault schedule that lasts longer than progressBound. All disks are slow, and the leader is killed, partitioned
// or given a hung disk. There are also pauses and slow links. A majority of the nodes can always write to disk and communicate.
func drawRough(seed uint64) Schedule {
	const length = progressBound + 10*time.Second
	s := Draw(seed, length)
	rnd := rand.New(rand.NewPCG(seed, 1))
	s.Steps = slices.DeleteFunc(s.Steps, func(step Step) bool { return step.Kind != shortPause && step.Kind != slowLinks })
	s.Steps = append(s.Steps,
		Step{Kind: slowDisks, Lasts: length, By: time.Duration(200+rnd.IntN(800)) * time.Millisecond},
		Step{Kind: []Kind{Kill, Isolate, HungLog}[seed%3], At: time.Duration(rnd.IntN(8000)) * time.Millisecond, Who: Leader, Lasts: length},
	)
	slices.SortStableFunc(s.Steps, func(a, b Step) int { return cmp.Compare(a.At, b.At) })
	return s
}

// One seed is enough here, because `make chaos` also simulates degraded machines, on every fourth seed.
func TestJobsStartOnDegradedMachines(t *testing.T) {
	sample.Long(t)
	Run(t, drawRough(3), NewTally())
}

// TestSeedDeterminesTheFaultSchedule checks that a seed determines its schedule, that seeds differ, that the fixed seeds cover every kind,
// and that each kind is drawn often enough.
func TestSeedDeterminesTheFaultSchedule(t *testing.T) {
	require.Equal(t, Draw(7, fullFaultPhase), Draw(7, fullFaultPhase))
	require.NotEqual(t, Draw(7, fullFaultPhase).String(), Draw(8, fullFaultPhase).String())
	drawn := map[Kind]int{}
	for _, seed := range fixed {
		for kind := range Draw(seed, shortFaultPhase).Drawn() {
			drawn[kind]++
		}
	}
	for _, kind := range Kinds() {
		require.NotZero(t, drawn[kind], "%s in none of the fixed seeds", kind)
	}
	timesDrawn := map[Kind]int{}
	for seed := range uint64(400) {
		s := Draw(seed, fullFaultPhase)
		for i, step := range s.Steps {
			require.Less(t, step.At, s.Length)
			require.True(t, i == 0 || s.Steps[i-1].At <= step.At)
		}
		for kind := range s.Drawn() {
			timesDrawn[kind]++
		}
	}
	for _, kind := range Kinds() {
		require.InDelta(t, 200, timesDrawn[kind], 60, kind)
	}
}
