// This file tests that no attempt gets a directory that an earlier one had.

package agent

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/internal/supervisor"
	"github.com/forgeyard/forgeyard/roles/runner/internal/executor"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

// A leftover container may still have the directory of a job attempt mounted, so that directory must
// never be reused for a later attempt. The test simulates the mount by keeping the directory open.
func TestAgentProcessesUseSeparateDirectories(t *testing.T) {
	u := newUnlinkedAgent(t, "")
	close(u.syncs)
	var held []*os.Root
	u.runner.Executor = executor.ExecutorFunc(func(ctx context.Context, task executor.Task, out io.Writer) executor.Exit {
		for _, earlier := range held {
			// The error is ignored, because the earlier attempt's directory may already have been removed.
			_ = earlier.WriteFile("left", nil, 0o600)
			assert.NoFileExists(t, filepath.Join(task.Home, "left"))
		}
		home, err := os.OpenRoot(task.Home)
		assert.NoError(t, err)
		held = append(held, home)
		return executor.Process{Supervisor: []string{os.Args[0], supervisor.AtInit}}.Run(ctx, task, out)
	})
	for _, lease := range []string{"l1", "l2"} {
		_, err := u.Answer(wire.Offer{Lease: lease, Role: 1, Generation: 1, Epoch: 1, Timeout: time.Hour, Steps: []model.Step{{Argv: []string{"true"}}}})
		require.NoError(t, err)
		require.NoError(t, u.Start(wire.Start{Lease: lease, Granted: true}, time.Minute))
		u.attempts.Wait()
	}
	u.runner.Workspaces.Wait()
	require.Len(t, held, 2)
	for _, home := range held {
		assert.Error(t, home.WriteFile("left", nil, 0o600), "the directory is removed")
		require.NoError(t, home.Close())
	}
}
