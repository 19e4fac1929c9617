// These tests cover the resource limits of tasks.

package runner_test

import (
	"bytes"
	"fmt"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

// A task that exceeds a limit is killed with all its processes, and reports the reason. Another task keeps running.
func TestTaskThatExceedsALimitIsKilled(t *testing.T) {
	neighbour := task(t, `echo $$ > pids; exec sleep 300`)
	end, exits := started(t, processes(), neighbour)
	pid := pids(t, neighbour.Dir, 1)[0]
	// Group the parallel cases in a subtest, so that the final check of the neighbouring task runs after them. A
	// cleanup function would be too late: the test's context is cancelled before cleanups run, which stops that task.
	t.Run("beside a neighbour", func(t *testing.T) {
		for name, c := range map[string]struct {
			limits runner.Limits
			script string
			reason string
		}{
			"fork bomb":  {runner.Limits{Processes: 64}, `bomb() { bomb | bomb & }; bomb; sleep 300`, "more than 64 processes"},
			"many":       {runner.Limits{Processes: 20}, `for i in $(seq 40); do setsid sleep 300 & done; sleep 300`, "more than 20 processes"},
			"disk":       {runner.Limits{Disk: 8 << 20}, `mkdir -p a/b; head -c 16000000 /dev/zero > a/b/c; sleep 300`, "more than 8388608 bytes"},
			"full disk":  {runner.Limits{Disk: 64 << 20, DiskFree: 1 << 60}, `head -c 6000000 /dev/zero > c; sleep 300`, "are free on the agent's disk"},
			"no culprit": {runner.Limits{DiskFree: 1 << 60}, `echo small > c; sleep 1`, ""},
		} {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				p := processes()
				p.Limits = c.limits
				x := p.Run(t.Context(), task(t, c.script), &bytes.Buffer{})
				require.NoError(t, x.Err)
				if c.reason == "" {
					require.Empty(t, x.Limit)
					require.Equal(t, 0, *x.Code)
					return
				}
				require.Contains(t, x.Limit, c.reason)
			})
		}
	})
	require.False(t, ended(pid), "the neighbour was left alone")
	end(nil)
	exitSoon(t, exits)
}

// A fork bomb and a flood of output affect only their own jobs, while the agent keeps serving another one.
func TestHostileJobDoesNotAffectOtherJobs(t *testing.T) {
	ex := processes()
	ex.Limits = runner.Limits{Processes: 64}
	w := newMemoryStore()
	c := carry(t, t.TempDir(), w, ex)
	c.begin(shell("bomb", `bomb() { bomb | bomb & }; bomb; sleep 300`))
	c.begin(shell("beside", `sleep 0.3; echo done`))
	ended := map[string]runner.Complete{}
	for len(ended) < 2 {
		done := c.ends()
		ended[done.Lease] = done
		say(t, c.Link, runner.Message{Completed: &runner.Completed{Lease: done.Lease, Accepted: true}})
	}
	require.Equal(t, model.Failed, ended["bomb"].Outcome)
	require.Contains(t, ended["bomb"].Reason, "killed: more than 64 processes")
	require.Equal(t, model.Succeeded, ended["beside"].Outcome, ended["beside"].Reason)
	require.Equal(t, "done\n", w.awaitFinalLog(t, "beside"))
}

// The supervisor has a higher priority than its job, which runs at the agent's original priority.
func TestJobsDoNotInheritTheSupervisorsPriority(t *testing.T) {
	t.Parallel()
	own, err := syscall.Getpriority(syscall.PRIO_PROCESS, 0)
	require.NoError(t, err)
	own = 20 - own // The system call returns 20 minus the nice value.
	for _, more := range []int{0, 5} {
		var out bytes.Buffer
		ex := processes()
		ex.Supervisor = append([]string{"nice", "-n", strconv.Itoa(more)}, ex.Supervisor...)
		x := ex.Run(t.Context(), task(t, `nice; sh -c nice`), &out)
		require.NoError(t, x.Err)
		require.Equal(t, strings.Repeat(fmt.Sprintln(min(own+more, 19)), 2), out.String())
	}
}
