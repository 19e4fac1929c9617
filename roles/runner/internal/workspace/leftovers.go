// This file kills the processes that the agent's previous process left running.

package workspace

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/supervisor"
	"github.com/forgeyard/forgeyard/roles/runner/internal/executor"
)

// guardFile is the file on which every supervisor holds a shared lock.
const guardFile = "work.lock"

// leftoverTimeout is how long a restarted agent waits for its previous process's supervisors to exit.
// A supervisor kills its job as soon as its agent is gone.
const leftoverTimeout = 30 * time.Second

// awaitLeftovers waits for the job supervisors of the previous agent process to exit, and then kills any job processes that remain.
func awaitLeftovers(ctx context.Context, dir string) error {
	f, err := os.OpenFile(filepath.Join(dir, guardFile), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return fmt.Errorf("agent directory: %w", err)
	}
	defer f.Close() // Closing releases the lock.
	deadline := time.NewTimer(leftoverTimeout)
	defer deadline.Stop()
	for {
		err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
		if err == nil {
			break
		}
		again := time.NewTimer(20 * time.Millisecond)
		select {
		case <-again.C:
		case <-ctx.Done():
			again.Stop()
			return context.Cause(ctx)
		case <-deadline.C:
			again.Stop()
			return fmt.Errorf("processes of an earlier agent still run below %s: %w", filepath.Join(dir, workDir), err)
		}
	}
	if err := killOrphans(dir); err != nil {
		return fmt.Errorf("kill the processes of an earlier agent below %s: %w", filepath.Join(dir, workDir), err)
	}
	return nil
}

// killOrphans kills the processes left over from earlier attempts, which it finds through their work directories. Such processes
// exist if a supervisor was killed together with its agent. A step's first process then dies, but its children keep running.
func killOrphans(dir string) error {
	left, err := os.ReadDir(filepath.Join(dir, workDir))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil || len(left) == 0 {
		return err
	}
	var leases []string
	for _, e := range left {
		leases = append(leases, e.Name())
	}
	return supervisor.KillByLease(leases, executor.KillTimeout)
}
