// These tests run tasks as real processes, and check their steps, open files, termination and cleanup.

package runner_test

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/roles/runner/internal/executor"
	"github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func task(t *testing.T, script string) runner.Task {
	return runner.Task{
		Lease: "l", Run: "r", Job: "j", Attempt: 2, Steps: []model.Step{{Argv: []string{"sh", "-c", script}}},
		Env: map[string]string{"OWN": "value"}, Dir: t.TempDir(),
	}
}

// pids waits for the file that a script writes its process ids to.
func pids(t *testing.T, dir string, n int) []int {
	t.Helper()
	var all []int
	require.Eventually(t, func() bool {
		b, err := os.ReadFile(filepath.Join(dir, "pids"))
		all = nil
		for _, f := range strings.Fields(string(b)) {
			if pid, err := strconv.Atoi(f); err == nil {
				all = append(all, pid)
			}
		}
		return err == nil && len(all) == n
	}, soon, time.Millisecond)
	return all
}

// ended reports whether a process has exited. A zombie counts as exited.
func ended(pid int) bool {
	b, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	return err != nil || strings.Contains(string(b), ") Z ")
}

func gone(t *testing.T, pid int) {
	t.Helper()
	require.Eventually(t, func() bool { return ended(pid) }, soon, time.Millisecond, "process %d outlives its task", pid)
}

func TestProcessReportsItsExitCode(t *testing.T) {
	var out bytes.Buffer
	tk := task(t, `echo $OWN $FORGEYARD_LEASE $FORGEYARD_ATTEMPT; umask; [ "$TMPDIR" = "$(pwd)" ] || exit 9; exit 4`)
	x := processes().Run(t.Context(), tk, &out)
	require.NoError(t, x.Err)
	require.Equal(t, 4, *x.Code)
	require.Equal(t, "value l 2\n0022\n", out.String())

	t.Setenv("SECRET", "of the agent")
	out.Reset()
	// The script hides errors from cat, because only root may read the supervisor's environment variables.
	processes().Run(t.Context(), task(t, `echo "[$SECRET]"; cat /proc/$PPID/environ 2>/dev/null | tr '\0' '\n' | grep SECRET`), &out)
	require.Equal(t, "[]\n", out.String(), "the agent's environment is not the job's, nor its supervisor's")

	x = processes().Run(t.Context(), task(t, `kill -9 $$`), &out)
	require.Nil(t, x.Code)
	require.Equal(t, syscall.SIGKILL.String(), x.Signal)

	missing := task(t, "")
	missing.Steps[0].Argv = []string{"no-such-program"}
	require.ErrorContains(t, processes().Run(t.Context(), missing, &out).Err, "no-such-program")
	require.ErrorContains(t, runner.Process{}.Run(t.Context(), missing, &out).Err, "no supervisor")
}

// A step gets only stdin, stdout and stderr, even if the agent inherited more file descriptors.
func TestStepInheritsOnlyTheStandardFileDescriptors(t *testing.T) {
	r, w, err := os.Pipe()
	require.NoError(t, err)
	defer r.Close()
	defer w.Close()
	stray, err := syscall.Dup(int(w.Fd())) // The duplicate has no close-on-exec flag, like a descriptor that the agent has inherited.
	require.NoError(t, err)
	defer func() { require.NoError(t, syscall.Close(stray)) }()
	var out bytes.Buffer
	x := processes().Run(t.Context(), task(t, `ls /proc/$$/fd; readlink /proc/$$/fd/0`), &out)
	require.Equal(t, 0, *x.Code, out.String())
	require.Equal(t, "0\n1\n2\n/dev/null\n", out.String())
}

// Steps run in order in one directory, and the first failure stops the task.
func TestStepsRunInOrderUntilOneFails(t *testing.T) {
	t.Parallel()
	var out bytes.Buffer
	tk := task(t, "")
	sh := func(name, script string) model.Step {
		return model.Step{Name: name, Argv: []string{"sh", "-c", script}}
	}
	tk.Steps = []model.Step{sh("make", "sleep 300 & echo $! > pids; echo one"), sh("test", "kill -0 $(cat pids) && echo two; exit 7"), sh("never", "echo three")}
	x := processes().Run(t.Context(), tk, &out)
	require.Equal(t, 7, *x.Code)
	require.Equal(t, "test", x.Step)
	require.Equal(t, "== step make\none\n== step test\ntwo\n", out.String(), "what a step leaves running serves the next one")
	gone(t, pids(t, tk.Dir, 1)[0])
}

// started starts a task, and returns a function that cancels it.
func started(t *testing.T, p runner.Process, tk runner.Task) (end func(error), exits <-chan runner.Exit) {
	t.Helper()
	ctx, cancel := context.WithCancelCause(t.Context())
	ended := make(chan runner.Exit, 1)
	var tasks sync.WaitGroup
	tasks.Go(func() { ended <- p.Run(ctx, tk, &bytes.Buffer{}) })
	t.Cleanup(func() { cancel(nil); tasks.Wait() })
	return func(why error) { cancel(why) }, ended
}

func exitSoon(t *testing.T, exits <-chan runner.Exit) runner.Exit {
	t.Helper()
	select {
	case x := <-exits:
		return x
	case <-time.After(soon):
		require.Fail(t, "the task lives")
		return runner.Exit{}
	}
}

// No process of a task is left when Run returns, however it tries to escape.
func TestWholeProcessTreeIsKilled(t *testing.T) {
	t.Parallel()
	for name, script := range map[string]string{
		"ignores SIGTERM": `trap '' TERM; (trap '' TERM; while :; do sleep 1; done) & echo $$ $! > pids; while :; do sleep 1; done`,
		"new session":     `setsid sh -c 'trap "" TERM; echo $$ > own; while :; do sleep 1; done' & until [ -s own ]; do sleep 0.01; done; echo $$ $(cat own) > pids; sleep 300`,
		"forks twice":     `(setsid sh -c '(setsid sleep 300 & echo $! > own)') ; until [ -s own ]; do sleep 0.01; done; echo $$ $(cat own) > pids; exec sleep 300`,
		"stopped":         `sleep 300 & kill -STOP $!; echo $$ $! > pids; exec sleep 300`,
	} {
		t.Run(name, func(t *testing.T) {
			tk := task(t, script)
			end, exits := started(t, processes(), tk)
			all := pids(t, tk.Dir, 2)
			end(nil)
			exitSoon(t, exits)
			for _, pid := range all {
				require.True(t, ended(pid), "process %d outlives its task", pid)
			}
		})
	}
}

// A task's background processes are killed when it exits, and do not delay its result.
func TestLeftoverProcessesAreKilled(t *testing.T) {
	t.Parallel()
	tk := task(t, `sleep 300 & echo $! > pids; (setsid sh -c '(setsid sleep 300 & echo $! >> pids)'); until [ $(wc -l < pids) = 2 ]; do sleep 0.01; done; echo over`)
	var out bytes.Buffer
	x := processes().Run(t.Context(), tk, &out)
	require.Equal(t, 0, *x.Code)
	require.Equal(t, "over\n", out.String())
	for _, pid := range pids(t, tk.Dir, 2) {
		require.True(t, ended(pid), "process %d outlives its task", pid)
	}
}

// A task gets SIGTERM first, so that it can exit gracefully.
func TestTaskCanHandleSIGTERM(t *testing.T) {
	t.Parallel()
	tk := task(t, `trap 'echo bye; exit 5' TERM; echo $$ > pids; while :; do sleep 0.01; done`)
	ctx, cancel := context.WithCancel(t.Context())
	exits := make(chan runner.Exit, 1)
	var out bytes.Buffer
	p := processes()
	p.Grace = soon
	go func() { exits <- p.Run(ctx, tk, &out) }()
	pids(t, tk.Dir, 1)
	cancel()
	require.Equal(t, 5, *(<-exits).Code)
	require.Contains(t, out.String(), "bye\n") // Use Contains, because the shell may also print that its sleep was terminated.
}

// uniqueLease returns a lease ID that no other task on this machine has, because orphaned processes are found and
// killed by that ID.
func uniqueLease(tk runner.Task) string { return "attacked-" + filepath.Base(filepath.Dir(tk.Dir)) }

func TestJobCannotEscapeByKillingOrStoppingItsSupervisor(t *testing.T) {
	t.Run("killed", func(t *testing.T) {
		tk := task(t, `setsid sleep 300 & echo $! > pids; kill -9 $PPID; sleep 300`)
		tk.Lease = uniqueLease(tk)
		_, exits := started(t, processes(), tk)
		require.ErrorContains(t, exitSoon(t, exits).Err, "supervisor process exited unexpectedly")
		left := pids(t, tk.Dir, 1)[0]
		require.True(t, ended(left), "process %d outlives its task", left)
	})
	t.Run("stopped", func(t *testing.T) {
		tk := task(t, `setsid sleep 300 & kill -STOP $PPID; echo $$ $! > pids; exec sleep 300`)
		tk.Lease = uniqueLease(tk)
		end, exits := started(t, processes(), tk)
		all := pids(t, tk.Dir, 2)
		end(nil)
		exitSoon(t, exits)
		require.True(t, ended(all[0]) && ended(all[1]))
	})
}

// next is the name of the script file for the test job's optional second step. A job with two steps gives each step a name.
const next = "next"

// agentProcess starts a child process that acts as an agent. The child runs script, and an optional second step, as a task with a 5 s lease.
func agentProcess(t *testing.T, script string, second ...string) (*exec.Cmd, string) {
	t.Helper()
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "script"), []byte(script), 0o600))
	for _, s := range second {
		require.NoError(t, os.WriteFile(filepath.Join(dir, next), []byte(s), 0o600))
	}
	agent := exec.Command(os.Args[0], execute, dir)
	require.NoError(t, agent.Start())
	return agent, dir
}

// playAgent is the main function of the process that agentProcess starts.
func playAgent(dir string) {
	steps := []model.Step{{Argv: []string{"sh", "script"}}}
	if _, err := os.Stat(filepath.Join(dir, next)); err == nil {
		steps = []model.Step{{Name: "first", Argv: steps[0].Argv}, {Name: "second", Argv: []string{"sh", next}}}
	}
	end := processes().Run(context.Background(), runner.Task{
		Steps: steps, Dir: dir, Life: executor.NewLifeline(time.Now().Add(5 * time.Second)),
	}, &bytes.Buffer{})
	if !end.Late {
		fmt.Fprintf(os.Stderr, "the task did not end at its deadline: %+v\n", end)
		os.Exit(1)
	}
}

const escapes = `setsid sh -c '(setsid sleep 300 & echo $! > own)'; until [ -s own ]; do sleep 0.01; done; echo $$ $(cat own) > pids; exec sleep 300`

// TestJobProcessesDieWithTheirAgent kills the process that executes a task, as the kernel or an operator would.
func TestJobProcessesDieWithTheirAgent(t *testing.T) {
	t.Parallel()
	agent, dir := agentProcess(t, escapes)
	all := pids(t, dir, 2)
	require.NoError(t, agent.Process.Kill())
	require.Error(t, agent.Wait())
	for _, pid := range all {
		gone(t, pid)
	}
}

// A task must not outlive its lease, even while its agent is suspended.
func TestLeaseExpiryKillsAJobEvenIfItsAgentIsSuspended(t *testing.T) {
	t.Parallel()
	agent, dir := agentProcess(t, escapes)
	all := pids(t, dir, 2)
	require.NoError(t, agent.Process.Signal(syscall.SIGSTOP))
	for _, pid := range all {
		gone(t, pid)
	}
	require.NoError(t, agent.Process.Signal(syscall.SIGCONT))
	require.NoError(t, agent.Wait(), "it sees that its task has ended")
}

// While the agent is suspended, the output pipe fills up, so writing the next step's heading blocks. The task must
// still be killed at its deadline.
func TestTaskBlockedBetweenStepsIsKilledAtItsDeadline(t *testing.T) {
	sample.Long(t)
	t.Parallel()
	agent, dir := agentProcess(t, `
setsid sleep 300 > /dev/null 2>&1 & echo $! > quiet
yes & echo $(cat quiet) $! > pids
until [ -e go ]; do sleep 0.01; done`, `exec sleep 300`)
	all := pids(t, dir, 2)
	require.NoError(t, agent.Process.Signal(syscall.SIGSTOP))
	blocked(t, all[1])
	require.NoError(t, os.WriteFile(filepath.Join(dir, "go"), nil, 0o600))
	for _, pid := range all {
		gone(t, pid)
	}
	require.NoError(t, agent.Process.Signal(syscall.SIGCONT))
	require.NoError(t, agent.Wait(), "it sees that its task has ended")
}

// blocked waits until a process sleeps in a write to a full pipe.
func blocked(t *testing.T, pid int) {
	t.Helper()
	asleep := 0
	require.Eventually(t, func() bool {
		b, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
		if asleep++; err != nil || !strings.Contains(string(b), ") S ") {
			asleep = 0
		}
		return asleep > 20 // Only a long sleep shows that the process is blocked on its pipe. It also sleeps briefly while the pipe is being read.
	}, soon, 5*time.Millisecond)
}
