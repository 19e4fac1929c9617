// Package embedtest tests a program that embeds Forgeyard, on three daemons and a private PostgreSQL.
// It needs PostgreSQL's server programs, and works with and without root. docs/embedding.md has an example.
package embedtest

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// timeout bounds the start of the fleet and each wait.
const timeout = 2 * time.Minute

// Fleet is a running fleet. Its own methods fail the test when they have waited for two minutes.
type Fleet struct {
	*fleet.Fleet
	t testing.TB
}

// Start runs a fleet of the embedding program until the test ends. It builds that program from the main package in
// the test's directory, unless FORGEYARD_EMBEDDER_BIN names a binary. The fleet's logs are kept if the test fails.
func Start(t testing.TB) *Fleet {
	t.Helper()
	// Do not use t.TempDir. Socket paths must be short, and under root PostgreSQL runs as another user, who must be able to reach its folder.
	dir, err := os.MkdirTemp("", "embed")
	require.NoError(t, err)
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the fleet's logs are kept in %s", dir)
			return
		}
		require.NoError(t, os.RemoveAll(dir))
	})
	binary := os.Getenv("FORGEYARD_EMBEDDER_BIN")
	if binary == "" {
		binary = filepath.Join(t.TempDir(), "embedder")
		out, err := exec.CommandContext(t.Context(), "go", "build", "-buildvcs=false", "-o", binary, ".").CombinedOutput()
		require.NoError(t, err, "go build: %s", out)
	}
	binary, err = filepath.Abs(binary)
	require.NoError(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	f, err := fleet.Start(ctx, fleet.Options{Dir: dir, Binary: binary, Agents: 1})
	require.NoError(t, err)
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		defer cancel()
		require.NoError(t, f.Stop(ctx))
	})
	require.NoError(t, f.WaitHealthy(ctx))
	return &Fleet{Fleet: f, t: t}
}

// KillOwner waits until the role is active, kills its owner with SIGKILL, and returns that daemon and its epoch.
func (f *Fleet) KillOwner(role fsm.Role) (*fleet.Node, fsm.Epoch) {
	f.t.Helper()
	ctx, cancel := context.WithTimeout(f.t.Context(), timeout)
	defer cancel()
	owner, epoch, err := f.RoleOwner(ctx, role, 0)
	require.NoError(f.t, err)
	require.NoError(f.t, owner.Kill())
	return owner, epoch
}

// AwaitRow waits until a query returns a row. An error is retried, because a module's tables appear after the start.
func (f *Fleet) AwaitRow(query string, args ...any) {
	f.t.Helper()
	ctx, cancel := context.WithTimeout(f.t.Context(), timeout)
	defer cancel()
	for {
		var found bool
		err := f.Query(ctx, "SELECT EXISTS ("+query+")", args, &found)
		if found {
			return
		}
		if backoff.Sleep(ctx, 100*time.Millisecond) != nil {
			f.t.Fatalf("no row within %s: %s %v; last error: %v", timeout, query, args, err)
		}
	}
}
