// This file lists the faults that chaos tests inject, with weights for choosing among them. Package
// testkit/record defines how many injections of each fault are required across all test runs.

package chaos

import (
	"testing"
	"time"

	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/scenario"
)

// Fault is one kind of fault, together with the scenario that injects it and checks the consequences.
type Fault struct {
	Name  string
	Often int  // the relative frequency with which the fault is drawn
	Calm  bool // the scenario creates its own traffic and tolerates no other
	Run   func(testing.TB, *scenario.World)
}

// processes is the suite name under which package record counts these faults.
const processes = "processes"

// These are the limits of the scenarios in a chaos run.
const (
	leasesBeforeKill = 500 // the number of leases that must be granted before a daemon is killed, because less traffic would prove nothing
	postgresAway     = 30 * time.Second
	postgresAsleep   = 8 * time.Second
	followerAsleep   = 10 * time.Second
	heldJobs         = 4
)

// Faults lists every kind of fault that this process can inject. Some kinds need root privileges.
func Faults() []Fault {
	all := processFaults()
	if fleet.Privileged() {
		all = append(all, privilegedFaults()...)
	}
	return all
}

func processFaults() []Fault {
	all := []Fault{
		{Name: "kill the owner", Often: 4, Run: func(t testing.TB, w *scenario.World) { scenario.KillOwner(t, w, leasesBeforeKill) }},
		{Name: "pause the owner", Often: 4, Run: scenario.PauseOwner},
		{Name: "isolate the owner", Often: 4, Run: scenario.IsolateOwner},
		{Name: "lose the quorum", Often: 1, Calm: true, Run: func(t testing.TB, w *scenario.World) { scenario.LoseQuorum(t, w, heldJobs) }},
		{Name: "postgres away for the owner", Often: 1, Run: scenario.CutOwnerFromPostgres},
		{Name: "a following owner loses the leader", Often: 1, Run: scenario.CutOwnersLeaderLink},
		{Name: "postgres away for all", Often: 1, Run: func(t testing.TB, w *scenario.World) { scenario.StopPostgres(t, w, postgresAway) }},
		{Name: "postgres away for an idle fleet", Often: 1, Calm: true, Run: scenario.StopIdlePostgres},
		{Name: "postgres asleep", Often: 1, Run: func(t testing.TB, w *scenario.World) { scenario.PausePostgres(t, w, postgresAsleep) }},
		{Name: "a follower asleep", Often: 1, Run: func(t testing.TB, w *scenario.World) { scenario.PauseFollower(t, w, followerAsleep) }},
		{Name: "the reply of a lease batch lost", Often: 1, Run: func(t testing.TB, w *scenario.World) { scenario.LoseLeaseReply(t, w, false) }},
		{Name: "its last message lost", Often: 1, Run: func(t testing.TB, w *scenario.World) { scenario.LoseLeaseReply(t, w, true) }},
		{Name: "the reply of completions lost", Often: 1, Run: scenario.LoseCompletionReply},
		{Name: "the reply of a submission lost", Often: 1, Calm: true, Run: scenario.LoseSubmissionReply},
		{Name: "a disk refuses a sync", Often: 1, Run: func(t testing.TB, w *scenario.World) { scenario.FailDisk(t, w, scenario.RefusedSync()) }},
		{Name: "a disk refuses a write", Often: 1, Run: func(t testing.TB, w *scenario.World) { scenario.FailDisk(t, w, scenario.RefusedWrite()) }},
		{Name: "a disk hangs in a sync", Often: 1, Run: func(t testing.TB, w *scenario.World) { scenario.FailDisk(t, w, scenario.HungSync()) }},
		{Name: "told to stop while the store hangs", Often: 1, Run: scenario.StopOnHungStore},
		{Name: "crash root", Often: 1, Run: scenario.CrashRoot},
	}
	for _, kind := range scenario.Kinds() {
		all = append(all, Fault{Name: "crash " + string(kind), Often: 1, Run: func(t testing.TB, w *scenario.World) { scenario.CrashActor(t, w, kind) }})
	}
	return all
}

// privilegedFaults lists the faults that need network namespaces or mounts.
func privilegedFaults() []Fault {
	all := []Fault{{Name: "the leader's disk full", Often: 1, Run: scenario.FillDisk}}
	for _, how := range []fleet.Cutting{fleet.Refuse, fleet.Forbid, fleet.Unplug} {
		all = append(all, Fault{Name: "isolate the owner, " + string(how), Often: 1, Run: func(t testing.TB, w *scenario.World) { scenario.IsolateOwnerBy(t, w, how) }})
	}
	return all
}
