// This file partitions, pauses and kills agents. Their jobs must continue or be retried, and never run twice at the same time.

package scenario

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/testkit/fleet"
)

// LeaseEnv shortens leases for scenarios in which they must expire. Pass it in Options.Env.
const LeaseEnv = "FORGEYARD_LEASE_TTL=12s"

// agentNamed finds an agent of the fleet.
func (w *World) agentNamed(t testing.TB, name string) *fleet.Agent {
	t.Helper()
	for _, a := range w.Agents() {
		if a.Name == name {
			return a
		}
	}
	require.Fail(t, "no such agent", name)
	return nil
}

// alone wraps a script in a file lock, so that it fails if two copies run at once. The job's own processes hold the lock,
// so the check reflects what really ran.
func (w *World) alone(t testing.TB, name, script string) string {
	t.Helper()
	return "exec 9>" + w.place(t, name+".lock") + "; flock -n 9 || { echo two at a time; exit 66; }\n" + script
}

// CutOff is an agent that was disconnected while it ran a job.
type CutOff struct {
	w       *World
	agent   string
	run     string
	goOn    gate
	since   time.Time
	dropped uint64
}

// CutAgent partitions an agent from all daemons while it runs a job. It waits until the fleet has
// noticed. Before that, new jobs could still be leased to the agent, and would lose their first attempt.
func CutAgent(t testing.TB, w *World, agent string) *CutOff {
	c := &CutOff{w: w, agent: agent, goOn: w.gate(t, "cut")}
	c.run = w.submit(t, "cut-off", shell("work", w.alone(t, "cut", "echo before; "+c.goOn.wait()+"; echo after"), agent))
	require.Equal(t, agent, w.started(t, c.run, "work"))
	c.since, c.dropped = time.Now(), w.Relay().Dropped()
	w.CutAgent(agent)
	eventually(t, "the fleet notices that "+agent+" is cut off", func() bool { return w.linked(t, agent) == "" })
	return c
}

// Mend lets the job finish while its agent is still partitioned, and then reconnects the agent. "span" is the total length of the
// partition, and must be shorter than a lease. Mend asserts that the job ran only once, and that its result and log were accepted.
func (c *CutOff) Mend(t testing.TB, span time.Duration) {
	c.goOn.open(t)
	elapse(t, span-time.Since(c.since))
	require.Equal(t, model.JobLeased, c.w.job(t, c.run, "work").State, "a daemon received the job's result over a cut link")
	require.Greater(t, c.w.Relay().Dropped(), c.dropped, "nothing was cut")
	c.w.HealAgent(c.agent)
	j := c.w.ended(t, c.run, model.RunSucceeded).Jobs[0]
	require.Equal(t, 1, j.Attempt)
	require.Equal(t, map[int]int{1: 1}, c.w.starts(t, j.ID))
	require.Equal(t, "before\nafter\n", j.Leases[0].OutputTail)
	t.Logf("%s was cut off for %s, and ended its job meanwhile", c.agent, span)
}

// hangs returns a job that never ends in its first attempt, and ends at once in the second.
func (w *World) hangs(t testing.TB, name string) (job model.JobSpec, marked string) {
	marked = w.place(t, name+".attempt")
	return shell("work", w.alone(t, name, "[ $FORGEYARD_ATTEMPT = 1 ] || exit 0; touch "+marked+"; while :; do sleep 0.1; done")), marked
}

// PauseAgent pauses an agent until its lease has expired. The job must be killed, and retried on another agent only
// after the expiry. When the agent resumes, its late reports must change nothing, and it must run jobs again. The fleet
// needs LeaseEnv.
func PauseAgent(t testing.TB, w *World) {
	ctx := bounded(t)
	job, marked := w.hangs(t, "paused")
	run := w.submit(t, "paused", job)
	name := w.started(t, run, "work")
	eventually(t, "the job runs", func() bool { return exists(marked) })
	agent := w.agentNamed(t, name)
	require.NoError(t, agent.Pause(ctx))
	j := w.ended(t, run, model.RunSucceeded).Jobs[0]
	require.NoError(t, agent.Resume())
	require.Equal(t, 2, j.Attempt)
	require.Len(t, j.Leases, 2)
	require.Equal(t, model.LeaseExpired, j.Leases[0].State)
	require.NotEqual(t, name, j.Leases[1].Agent)
	require.False(t, j.Leases[1].LeasedAt.Before(j.Leases[0].ExpiresAt), "leased again before the lease was over")

	again := w.submit(t, "awake", shell("work", "true", name))
	w.ended(t, again, model.RunSucceeded)
	require.Equal(t, map[int]int{1: 1, 2: 1}, w.starts(t, j.ID))
	after := w.job(t, run, "work")
	require.Equal(t, 2, after.Attempt)
	require.Equal(t, model.LeaseExpired, after.Leases[0].State)
	t.Logf("%s was stopped; attempt 2 began %s after attempt 1", name, j.Leases[1].LeasedAt.Sub(j.Leases[0].LeasedAt).Round(time.Millisecond))
}

// KillAgent kills an agent with SIGKILL and restarts it. Its job must be dead before the retry starts, and the agent
// must release the lease itself.
func KillAgent(t testing.TB, w *World) {
	job, marked := w.hangs(t, "killed")
	run := w.submit(t, "killed", job)
	name := w.started(t, run, "work")
	eventually(t, "the job runs", func() bool { return exists(marked) })
	agent := w.agentNamed(t, name)
	require.NoError(t, agent.Kill())
	require.NoError(t, agent.Start())
	j := w.ended(t, run, model.RunSucceeded).Jobs[0]
	require.Equal(t, 2, j.Attempt)
	require.Equal(t, map[int]int{1: 1, 2: 1}, w.starts(t, j.ID))
	t.Logf("%s was killed; attempt 2 began %s after attempt 1", name, j.Leases[1].LeasedAt.Sub(j.Leases[0].LeasedAt).Round(time.Millisecond))
}

func exists(file string) bool {
	_, err := os.Stat(file)
	return err == nil
}

// marked lists the processes on this machine whose environment contains the given text.
func marked(t testing.TB, text string) (pids []string) {
	t.Helper()
	all, err := filepath.Glob("/proc/[0-9]*/environ")
	require.NoError(t, err)
	for _, file := range all {
		if env, err := os.ReadFile(file); err == nil && contains(env, text) {
			pids = append(pids, filepath.Base(filepath.Dir(file)))
		}
	}
	return pids
}
