// These tests cover the reuse of idle supervisors.

package executor

import (
	"bytes"
	"context"
	"io"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/runner/model"
)

// waiting returns the supervisor that the next task would get.
func (p *Prestarted) waiting(t *testing.T) (s *supervised) {
	t.Helper()
	require.Eventually(t, func() bool {
		p.mu.Lock()
		defer p.mu.Unlock()
		if len(p.idle) > 0 && !p.filling {
			s = p.idle[len(p.idle)-1]
		}
		return s != nil
	}, 30*time.Second, time.Millisecond)
	return s
}

// runScript runs a script that must succeed, and returns its supervisor's pid and its output.
func runScript(t *testing.T, p *Prestarted, script string) (int, string) {
	t.Helper()
	var out bytes.Buffer
	x := p.Run(t.Context(), Task{Lease: "l", Dir: t.TempDir(), Steps: []model.Step{{Argv: []string{"sh", "-ec", "echo $PPID; " + script}}}}, &out)
	require.NoError(t, x.Err)
	require.Equal(t, new(0), x.Code, out.String())
	pid, rest, _ := strings.Cut(out.String(), "\n")
	n, err := strconv.Atoi(pid)
	require.NoError(t, err)
	return n, rest
}

// Consecutive tasks share a supervisor. Killing or suspending an idle one fails no task, and none is leaked.
func TestConsecutiveTasksShareASupervisor(t *testing.T) {
	p := NewPrestarted(Process{Supervisor: []string{os.Args[0], "supervise"}})
	require.Empty(t, p.idle, "nothing is started before the first task")
	runScript(t, p, "true")
	s := p.waiting(t)
	for _, word := range []string{"one", "two", "three"} {
		pid, out := runScript(t, p, "sleep 600 & echo "+word)
		require.Equal(t, s.cmd.Process.Pid, pid)
		require.Equal(t, word+"\n", out)
	}

	require.NoError(t, s.cmd.Process.Signal(syscall.SIGSTOP))
	runScript(t, p, "true")
	require.NoError(t, s.cmd.Process.Signal(syscall.SIGKILL))
	<-s.ended
	pid, _ := runScript(t, p, "true")
	require.NotEqual(t, s.cmd.Process.Pid, pid)

	s = p.waiting(t)
	p.Close()
	<-s.ended
	require.NoError(t, s.err, "told that there is nothing more, it ends as if nothing were wrong")
	runScript(t, p, "true")
	require.Empty(t, p.idle, "a closed one keeps none")
	require.False(t, p.filling, "and starts none ahead")
}

// A supervisor is not reused after a task has changed its limits or priority.
func TestSupervisorIsNotReusedAfterAJobChangesItsLimitsOrPriority(t *testing.T) {
	p := NewPrestarted(Process{Supervisor: []string{os.Args[0], "supervise"}})
	defer p.Close()
	const inherited = "ulimit -a; nice; ionice; chrt -p $$ | cut -d: -f2; cat /proc/self/oom_score_adj; grep Cpus_allowed: /proc/self/status; ls /proc/self/fd"
	_, want := runScript(t, p, inherited)
	for _, change := range []string{
		"prlimit --pid $PPID --fsize=1000",
		"renice -n 19 -p $PPID",
		"renice -n 19 -p $(ls /proc/$PPID/task | grep -vx $PPID)",
		"chrt --idle -p 0 $PPID",
		"ionice -p $PPID -c 3",
	} {
		p.waiting(t)
		changed, _ := runScript(t, p, change)
		next, got := runScript(t, p, inherited)
		require.Equal(t, want, got, change)
		// A privileged supervisor resets its own priority after a fork, so it may be reused even if a job has changed that priority.
		if !strings.HasSuffix(change, "-p $PPID") && !strings.HasPrefix(change, "chrt") {
			require.NotEqual(t, changed, next, change)
		}
	}
	// A job could also change the limits or priority of an idle supervisor process. That supervisor must not be reused either.
	for _, change := range []string{"prlimit --fsize=1000 --pid", "ionice -c 3 -p"} {
		pid, _ := runScript(t, p, "true")
		// Repeat until the idle supervisor is one that has run a job. A newly started one may not have recorded its initial limits and priority yet.
		for pid != p.waiting(t).cmd.Process.Pid {
			pid, _ = runScript(t, p, "true")
		}
		require.NoError(t, exec.Command("sh", "-c", change+" "+strconv.Itoa(pid)).Run())
		_, got := runScript(t, p, inherited)
		require.Equal(t, want, got, change)
	}
	_, got := runScript(t, p, "for fd in 3 4 5; do (echo >/proc/$PPID/fd/$fd) 2>/dev/null || echo refused; done")
	require.Equal(t, "refused\nrefused\nrefused\n", got, "orders and reports cannot be forged")
}

// A task lowers a resource limit of its supervisor process, so that supervisor cannot be reused. Even
// if it was the only idle one, a later task must find a fresh idle supervisor.
func TestTaskGetsANewSupervisorIfTheIdleOneWasModified(t *testing.T) {
	p := NewPrestarted(Process{Supervisor: []string{os.Args[0], "supervise"}})
	defer p.Close()
	runScript(t, p, "true")
	p.waiting(t)
	changed, _ := runScript(t, p, "prlimit --pid $PPID --fsize=1000")
	p.shrink(1)
	require.Equal(t, changed, p.waiting(t).cmd.Process.Pid, "the changed supervisor is the only idle one")

	next, _ := runScript(t, p, "true")
	require.NotEqual(t, changed, next)
	require.NotEqual(t, changed, p.waiting(t).cmd.Process.Pid)
}

// While a long task is running, a spare supervisor process must be ready for the next task.
func TestSpareSupervisorIsStartedWhileAJobIsRunning(t *testing.T) {
	p := NewPrestarted(Process{Supervisor: []string{os.Args[0], "supervise"}})
	defer p.Close()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	ended := make(chan Exit, 1)
	go func() {
		ended <- p.Run(ctx, Task{Lease: "l", Dir: t.TempDir(), Steps: []model.Step{{Name: "long", Argv: []string{"sleep", "600"}}}}, io.Discard)
	}()
	p.waiting(t)
	cancel()
	require.Equal(t, "terminated", (<-ended).Signal, "its step was running")
}
