//go:build chaos

// This file disconnects and pauses many agents at once, and kills their daemons, until each kind of fault has happened often enough.

package chaos

import (
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/record"
	"github.com/forgeyard/forgeyard/testkit/scenario"
)

// These are the kinds of fault of TestChaosAgents.
const (
	daemonOfAgent = "an agent's daemon killed"
	shortCut      = "an agent cut off for 20 s, the lease lasts"
	longCut       = "an agent cut off for 20 s, the lease does not"
	pastLease     = "an agent paused past its lease"
)

const (
	cutSpan = 20 * time.Second
	working = 10 // how many agents run jobs in the scenario with long leases
	losing  = 8  // losing is how many agents lose their leases at the same time. As many other agents then take over their jobs.
)

// TestChaosAgents injects faults into agents that use real supervisors. It runs two fleets concurrently, one with long leases and
// one with 12 s leases. It ends once each kind of fault has hit 20 agents, or after FORGEYARD_CHAOS_AGENTS_MINUTES (default 8).
func TestChaosAgents(t *testing.T) {
	const suite = "agents"
	counts := record.Begin(t, suite)
	end := time.Now().Add(time.Duration(number(t, "FORGEYARD_CHAOS_AGENTS_MINUTES", 8) * float64(time.Minute)))
	var mu sync.Mutex
	hits := map[string]int{}
	// until injects one kind of fault repeatedly, until the required number of agents has been affected or time runs out.
	until := func(t *testing.T, kind string, hit func() int) {
		owed := record.Owes(suite, kind)
		require.Positive(t, owed, kind)
		for n := 0; n < owed && !t.Failed() && (n == 0 || time.Now().Before(end)); {
			begun := time.Now()
			got := hit()
			n += got
			mu.Lock()
			hits[kind] += got
			mu.Unlock()
			counts.Broken(begun, time.Now())
			t.Logf("%s: %d of %d owed", kind, n, owed)
		}
	}
	t.Run("fleets", func(t *testing.T) {
		t.Run("leases last", func(t *testing.T) {
			t.Parallel()
			w := scenario.Start(t, fleet.Options{Agents: working, Slots: 1})
			until(t, daemonOfAgent, func() int { return scenario.KillDaemonsOfAgents(t, w, working) })
			until(t, shortCut, func() int { return scenario.CutAgents(t, w, working, cutSpan) })
			w.Settle(t, 2*working)
		})
		t.Run("leases end", func(t *testing.T) {
			t.Parallel()
			w := scenario.Start(t, fleet.Options{Agents: 2 * losing, Slots: 1, Env: []string{scenario.LeaseEnv}})
			until(t, pastLease, func() int { return scenario.LoseLeases(t, w, losing, 0, scenario.PauseFault()) })
			until(t, longCut, func() int { return scenario.LoseLeases(t, w, losing, cutSpan, scenario.CutFault()) })
			w.Settle(t, 2*losing)
		})
	})
	for _, kind := range []string{daemonOfAgent, shortCut, longCut, pastLease} {
		counts.Add(kind, hits[kind])
		require.NotZero(t, hits[kind], "%s never happened", kind)
	}
}
