// The seeds of every test run, and what must hold of the schedules themselves.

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

// briefly is the phase with faults in every test run, fully in a chaos run.
const (
	briefly = 6 * time.Second
	fully   = 30 * time.Second
)

// fixed together have every kind of fault.
var fixed = [...]uint64{5425, 868, 2025, 1273, 2660}

// TestSeeds runs the fixed seeds. Each requires that every fault it drew happened,
// all together that the faults had their consequences.
func TestSeeds(t *testing.T) {
	sample.Long(t)
	total := NewTally()
	for _, seed := range sample.Of(fixed[:]...) {
		t.Run(fmt.Sprintf("seed-%d", seed), func(t *testing.T) { Run(t, Draw(seed, briefly), total) })
	}
	if testing.Short() { // one seed does not draw every fault
		return
	}
	// Amid other faults the timers may be as quick as an early election, so the leader is also killed on its own.
	t.Run("only-the-leader-is-killed", func(t *testing.T) {
		Run(t, Schedule{Seed: 1, Length: briefly, Steps: []Step{{At: 2 * time.Second, Kind: Kill, Who: Leader, Lasts: 3 * time.Second}}}, total)
	})
	t.Logf("what happened:\n%s", total)
	for _, kind := range slices.Concat(Kinds(), often()) {
		require.NotZero(t, total.Counts()[kind], "%s never happened", kind)
	}
}

// TestStoppedWhileItsLogHangs: a daemon that is told to stop while its log hangs is
// started again, also when the hang ends in that very instant.
func TestStoppedWhileItsLogHangs(t *testing.T) {
	sample.Costly(t)
	Run(t, Schedule{Seed: 1, Length: 20 * time.Second, Steps: []Step{
		{At: time.Second, Kind: HungLog, Who: 1, Lasts: 15 * time.Second},
		{At: 2 * time.Second, Kind: Stop, Who: 1, Lasts: 14 * time.Second},
	}}, NewTally())
}

// drawRough draws a schedule that is longer than progressBound, and in which a majority can always store and talk. All
// disks are slow, and the leader is killed or cut off, or its disk hangs. Pauses and slow links are added.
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

// One seed is enough here, because make chaos draws such a schedule for every fourth seed.
func TestJobsStartOnRoughMachines(t *testing.T) {
	sample.Costly(t)
	Run(t, drawRough(3), NewTally())
}

// TestSchedule: a seed gives one schedule, different ones differ, the fixed ones
// together have every kind, and each kind is drawn often enough in many.
func TestSchedule(t *testing.T) {
	require.Equal(t, Draw(7, fully), Draw(7, fully))
	require.NotEqual(t, Draw(7, fully).String(), Draw(8, fully).String())
	drawn := map[Kind]int{}
	for _, seed := range fixed {
		for kind := range Draw(seed, briefly).Drawn() {
			drawn[kind]++
		}
	}
	for _, kind := range Kinds() {
		require.NotZero(t, drawn[kind], "%s in none of the fixed seeds", kind)
	}
	often := map[Kind]int{}
	for seed := range uint64(400) {
		s := Draw(seed, fully)
		for i, step := range s.Steps {
			require.Less(t, step.At, s.Length)
			require.True(t, i == 0 || s.Steps[i-1].At <= step.At)
		}
		for kind := range s.Drawn() {
			often[kind]++
		}
	}
	for _, kind := range Kinds() {
		require.InDelta(t, 200, often[kind], 60, kind)
	}
}
