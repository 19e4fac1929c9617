//go:build e2e

// This file tests a pipeline, the artifact store, queues, agents and operator commands while daemons are killed.

package faults

import (
	"testing"
	"time"

	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/scenario"
)

// TestJobScenariosPassOnRealProcesses runs all its scenarios on one fleet, because starting a fleet takes longer than most
// scenarios. A client follows the event stream throughout. One agent is partitioned while the pipeline runs on the others.
// The test asserts no timings, so it can run in parallel with TestFleetRecoversFromKilledAndPausedAgents, which mostly waits.
func TestJobScenariosPassOnRealProcesses(t *testing.T) {
	t.Parallel()
	const agents, slots = 3, 3
	const canary = "f00tpr1nt"
	w := scenario.Start(t, fleet.Options{Agents: agents, Slots: slots})
	listener := scenario.Listen(t, w)
	cut := scenario.CutAgent(t, w, "agent-3")

	for _, step := range []struct {
		name string
		do   func(testing.TB)
	}{
		{"pipeline", func(t testing.TB) {
			p := scenario.StartPipeline(t, w, canary)
			p.KillLeaderAt(t, "check")
			listener.Cut()
			p.Let(t, "build")
			p.KillDaemonOfAgentAt(t, "test")
			p.Check(t)
		}},
		{"cut off", func(t testing.TB) { cut.Mend(t, 20*time.Second) }},
		{"flood", func(t testing.TB) { scenario.Flood(t, w, agents*slots) }},
		{"why", func(t testing.TB) { scenario.Why(t, w, agents*slots) }},
		{"cancel", func(t testing.TB) { scenario.CancelTree(t, w) }},
		{"rest", func(t testing.TB) { scenario.RestAgent(t, w, "agent-1") }},
		{"store away", func(t testing.TB) { scenario.StoreAway(t, w) }},
		{"RunAddsNoRaftEntries", func(t testing.TB) { scenario.NoEntries(t, w, canary) }},
		{"CanaryStringsNeverInRaftFiles", func(t testing.TB) { scenario.Canary(t, w, canary) }},
		{"nobody schedules", func(t testing.TB) { scenario.WhyNobodySchedules(t, w) }},
	} {
		listener.Cut()
		if !t.Run(step.name, func(t *testing.T) { step.do(t) }) {
			return
		}
	}
	listener.Check(t, 10)
	w.Settle(t, 100)
}

// TestFleetRecoversFromKilledAndPausedAgents uses leases of 12 s, so that one can expire during the test.
func TestFleetRecoversFromKilledAndPausedAgents(t *testing.T) {
	t.Parallel()
	w := scenario.Start(t, fleet.Options{Nodes: 1, Agents: 2, Env: []string{scenario.LeaseEnv}})
	scenario.KillAgent(t, w)
	scenario.PauseAgent(t, w)
	w.Settle(t, 3)
}
