// This file tests that no state is lost when the leader is killed.

package bubble

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/testkit/pgtest"
)

func TestNoJobIsLostOrRepeatedWhenTheLeaderDies(t *testing.T) {
	db := pgtest.New(t) // Create the database outside of the synctest bubble.
	synctest.Test(t, func(t *testing.T) {
		f := New(t, db, 3, 1) // Start three voters. The 1 is the seed of the network's random faults.
		ran := &starts{count: map[string]int{}}
		f.StartAgent("agent-1", 4, ran.executor(300*time.Millisecond))
		id := f.submit(f.Nodes[0], run("work", 20))
		old, before := f.ActiveAbove(fsm.SchedulerLeader, 0, f.Nodes...)
		old.Kill() // Other available faults are Leave, f.Isolate, f.Cut, f.Starve and f.Net.SetWeather.
		f.ActiveAbove(fsm.SchedulerLeader, before, f.except(old)...)
		f.awaitDone(f.except(old)[0], id, 20)
		ran.requireOnce(t)
	})
}
