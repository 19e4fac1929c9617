// These tests check how a restarted agent cleans up after its previous process.

package runner_test

import (
	"context"
	"crypto/rand"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// A restarted agent gives up a lease from before the restart only once the job's processes have
// exited. It also removes the job's directories, even if their permissions deny access.
func TestRestartedAgentWaitsForOldJobsToExit(t *testing.T) {
	sample.Long(t)
	dir, lease := t.TempDir(), rand.Text() // The lease ID must be unique, because the agent kills every process that is marked with it.
	left := filepath.Join(dir, "work", lease, "job", "locked")
	require.NoError(t, os.MkdirAll(left, 0o700))
	require.NoError(t, os.WriteFile(filepath.Join(left, "file"), nil, 0o600))
	require.NoError(t, os.Chmod(left, 0))
	appendNew(t, dir, runner.Entry{What: runner.EntryStart, Lease: lease, Job: "job", Attempt: 1})
	guard, err := os.OpenFile(filepath.Join(dir, "work.lock"), os.O_CREATE|os.O_RDWR, 0o600)
	require.NoError(t, err)
	defer guard.Close()
	require.NoError(t, syscall.Flock(int(guard.Fd()), syscall.LOCK_SH)) // Hold the lock as a supervisor of the old agent process would.

	s := scripted{t: t, links: make(chan runner.Link, 1)}
	a, err := runner.NewAgent(runner.AgentConfig{Endpoints: []string{"127.0.0.1:1"}, Dialer: s, Dir: dir, Slots: 1, Executor: newGate(), Timing: quick})
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(context.Background())
	over := make(chan struct{})
	go func() { defer close(over); require.NoError(t, a.Run(ctx)) }()
	t.Cleanup(func() { cancel(); <-over })
	select {
	case <-s.links:
		require.Fail(t, "it links, and gives the lease up, while the old work may run")
	case <-time.After(100 * time.Millisecond):
	}
	require.NoError(t, syscall.Flock(int(guard.Fd()), syscall.LOCK_UN))
	l := s.accept(runner.Welcome{Keep: []string{lease}})
	require.Equal(t, wire.Release{Lease: lease, Reason: "the agent exited while the job was running", Started: true}, hear(t, l, releases))
	require.NoDirExists(t, filepath.Join(dir, "work", lease))
	say(t, l, runner.Message{Completed: &runner.Completed{Lease: lease, Accepted: true}})
}

// If an agent and its supervisor processes are all killed, the jobs keep running. The restarted agent
// must kill these orphaned jobs before it gives up their leases. It must not touch other agents' jobs.
func TestRestartedAgentKillsOrphans(t *testing.T) {
	orphan := func(dir string) (pid int) {
		lease := rand.Text()
		require.NoError(t, os.MkdirAll(filepath.Join(dir, "work", lease), 0o700))
		job := exec.CommandContext(t.Context(), "sleep", "300")
		job.Env = runner.Environment(runner.Task{Lease: lease})
		require.NoError(t, job.Start())
		t.Cleanup(func() { _ = job.Wait() }) // The error is ignored, because it only says that the job was killed.
		return job.Process.Pid
	}
	dir := t.TempDir()
	own, foreign := []int{orphan(dir), orphan(dir)}, orphan(t.TempDir())
	script(t, dir, newGate(), runner.Welcome{})
	for _, pid := range own {
		require.True(t, ended(pid), "the agent links while process %d of its earlier work runs", pid)
	}
	require.False(t, ended(foreign))
}

// appendNew is like appendEntry, for a directory that no agent has used yet.
func appendNew(t *testing.T, dir string, e runner.Entry) {
	t.Helper()
	require.NoError(t, os.WriteFile(filepath.Join(dir, runner.StartsFile), nil, 0o600))
	appendEntry(t, dir, e)
}
