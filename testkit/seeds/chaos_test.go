//go:build chaos

// This file runs the fault simulation with new random seeds for a given time, or replays a single seed.

package seeds

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/record"
)

// These are the names of environment variables.
const (
	minutesEnv = "FORGEYARD_SEEDS_MINUTES" // how long to run new seeds
	seedEnv    = "FORGEYARD_SEED"          // a seed to replay
	replayEnv  = "FORGEYARD_REPLAY"        // number of replays (default 1); one seed has many interleavings
	lengthEnv  = "FORGEYARD_FAULTS"        // length of the fault phase, if it differs from that of a chaos run
	firstEnv   = "FORGEYARD_CHAOS_SEED"    // the first seed; a new one by default
)

// TestChaosSeeds runs seeds until one fails or the time is up. It also fails if a kind of fault or an expected effect
// never occurred.
func TestChaosSeeds(t *testing.T) {
	counts := record.Begin(t, suite)
	minutes, err := strconv.ParseFloat(os.Getenv(minutesEnv), 64)
	require.NoError(t, err, "%s says how long to break things", minutesEnv)
	began, share := time.Now(), time.Duration(minutes*float64(time.Minute))
	first, total, done := number(t, firstEnv, uint64(time.Now().UnixNano())%1e9), NewTally(), 0
	isMissing := func(kind Kind) bool { return total.Counts()[kind] == 0 }
	// A slow machine runs fewer seeds, so it gets up to twice the time to reach every kind.
	continues := func() bool {
		incomplete := record.MustCoverAll() && slices.ContainsFunc(slices.Concat(Kinds(), Effects()), isMissing)
		return time.Since(began) < share || incomplete && time.Since(began) < 2*share
	}
	for seed := first; !t.Failed() && continues(); seed++ {
		if t.Run(fmt.Sprintf("seed-%d", seed), func(t *testing.T) { Run(t, drawForChaos(seed), total) }) {
			done++
			t.Logf("%d seeds so far, %d are owed over runs", done, record.Owes(suite, aSeed))
		}
	}
	t.Logf("%d seeds from %d; what happened:\n%s", done, first, total)
	require.NotZero(t, done, "no seed has passed")
	counts.Add(aSeed, done)
	for _, kind := range slices.Concat(Kinds(), Effects()) {
		counts.Add(string(kind), total.Counts()[kind])
		record.RequireHappened(t, string(kind), total.Counts()[kind])
	}
}

// drawForChaos generates the fault schedule for a random seed. For every fourth seed the faults last
// longer than progressBound, so that the test can detect that jobs have stopped starting.
func drawForChaos(seed uint64) Schedule {
	if seed%4 == 0 {
		return drawRough(seed)
	}
	return Draw(seed, fullFaultPhase)
}

// TestReplay reruns the fault schedule that a chaos run generates for the seed in FORGEYARD_SEED, once or several times.
func TestReplay(t *testing.T) {
	seed := number(t, seedEnv, 0)
	require.NotZero(t, seed, "%s says which seed", seedEnv)
	schedule := drawForChaos(seed)
	if text := os.Getenv(lengthEnv); text != "" {
		length, err := time.ParseDuration(text)
		require.NoError(t, err, lengthEnv)
		schedule = Draw(seed, length)
	}
	for i := range number(t, replayEnv, 1) {
		t.Run(fmt.Sprintf("%d", i+1), func(t *testing.T) { Run(t, schedule, NewTally()) })
	}
}

// number reads an environment variable.
func number(t *testing.T, name string, fallback uint64) uint64 {
	t.Helper()
	text := os.Getenv(name)
	if text == "" {
		return fallback
	}
	n, err := strconv.ParseUint(text, 10, 64)
	require.NoError(t, err, name)
	return n
}
