// This file checks that a daemon can stop while the artifact store hangs.

package scenario

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/testkit/disk"
	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/product"
)

const (
	// artifactStore is the directory of the store that all daemons share, relative to the fleet's directory.
	artifactStore = "cas/"
	// exitStuck is the exit status of a daemon whose shutdown is blocked by unfinished work.
	exitStuck = 70
	stuckCode = "FY-STOP-001"
)

// StopOnHungStore stops a daemon while its writes of job logs to the artifact store hang. The daemon must exit within 20 s and log the reason. Jobs
// must continue, and the daemon must be healthy after a restart on a working file system. This scenario has the same prerequisites as FailDisk.
func StopOnHungStore(t testing.TB, w *World) {
	ctx := bounded(t)
	victim := w.Nodes()[0]
	p := w.supervise(t, victim, product.Build(t, "testkit/disk/confine"), w.Dir())
	w.moreLeases(t, 10)
	p.Inject(disk.Fault{Op: disk.Sync, Path: artifactStore, Delay: disk.Hang})
	var runs []string
	w.attract(t, func() bool { return p.Hits()[0] > 0 }, func() {
		runs = append(runs, w.submitSpec(t, fleet.ShellRun("logs", 40, largeLog+"; echo $FORGEYARD_LEASE; sleep 0.5")))
	})
	said, told := logged(t, victim, stuckCode), now()
	require.NoError(t, victim.Terminate())
	code, err := victim.WaitExit(ctx)
	require.NoError(t, err)
	within(t, 20*time.Second, told, now(), victim.Name+" ended")
	require.Equal(t, exitStuck, code, "see %s", victim.LogFile())
	require.Greater(t, logged(t, victim, stuckCode), said, "see %s", victim.LogFile())
	w.moreLeases(t, 10)
	require.NoError(t, victim.Resume(ctx))
	w.waitAllHealthy(t, victim)
	for _, run := range runs {
		w.ended(t, run, model.RunSucceeded)
	}
}

// attract makes agents reconnect to the first daemon, by killing and restarting the other daemons in
// turn. Each round first calls `work`. It stops as soon as the condition `shows` is true.
func (w *World) attract(t testing.TB, shows func() bool, work func()) {
	t.Helper()
	for i := range 4 * tries {
		work()
		for end := time.Now().Add(3 * time.Second); time.Now().Before(end); <-time.After(20 * time.Millisecond) {
			if shows() {
				return
			}
		}
		other := w.Nodes()[1+i%2]
		require.NoError(t, other.Kill())
		<-time.After(time.Second)
		require.NoError(t, other.Resume(bounded(t)))
		w.waitAllHealthy(t, other)
	}
	require.FailNow(t, "no agent connected")
}
