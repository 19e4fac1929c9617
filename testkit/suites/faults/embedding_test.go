//go:build e2e

// The embedding example, built as a module of its own: its role fails over between processes.

package faults

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/testkit/fleet"
)

// buildEmbedder copies the example into another module, where internal packages are out of reach, and builds it.
func buildEmbedder(t *testing.T) string {
	root, err := filepath.Abs("../../..")
	require.NoError(t, err)
	dir := t.TempDir()
	require.NoError(t, os.CopyFS(dir, os.DirFS(filepath.Join(root, "cmd/forgeyard/examples/embedding"))))
	for _, args := range [][]string{
		{"mod", "init", "example.com/embedder"},
		{"work", "init", ".", root}, // unlike a replace directive, a workspace shares this module's build cache
		{"build", "-buildvcs=false", "-o", "embedder", "."},
	} {
		cmd := exec.CommandContext(t.Context(), "go", args...)
		cmd.Dir = dir
		out, err := cmd.CombinedOutput()
		require.NoError(t, err, "go %v: %s", args, out)
	}
	return filepath.Join(dir, "embedder")
}

func TestEmbeddedRoleFailsOver(t *testing.T) {
	t.Parallel()
	binary := buildEmbedder(t)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	dir, err := os.MkdirTemp("", "embed") // short, for the sockets in it
	require.NoError(t, err)
	defer os.RemoveAll(dir)
	f, err := fleet.Start(ctx, fleet.Options{Dir: dir, Binary: binary, Agents: 1})
	require.NoError(t, err)
	defer func() { require.NoError(t, f.Stop(context.WithoutCancel(ctx))) }()

	// writer waits until the role has written under an epoch above the given one.
	writer := func(above fsm.Epoch) (owner *fleet.Node, epoch fsm.Epoch) {
		for wrote := false; !wrote; {
			owner, epoch, err = f.RoleOwner(ctx, fsm.FirstCustomRole, above)
			require.NoError(t, err)
			require.NoError(t, f.Query(ctx, `SELECT EXISTS (SELECT FROM counter.ticks WHERE epoch = $1 AND node = $2)`, []any{int64(epoch), owner.ID.String()}, &wrote))
		}
		return owner, epoch
	}
	require.NoError(t, f.WaitHealthy(ctx))
	first, before := writer(0)
	require.NoError(t, first.Kill())
	second, after := writer(before)
	require.NotEqual(t, first.Name, second.Name)
	require.Greater(t, after, before)

	var counted struct{ Total int64 }
	require.NoError(t, second.Call(ctx, http.MethodGet, "/v1/counter", nil, &counted))
	require.GreaterOrEqual(t, counted.Total, int64(2), "both owners have counted")

	var status health.ClusterStatus
	require.NoError(t, second.Call(ctx, http.MethodGet, "/v1/cluster/status", nil, &status))
	require.True(t, slices.ContainsFunc(status.RoleRows, func(r health.RoleRow) bool { return r.Role == fsm.FirstCustomRole && r.RoleName == "Counter" }))
	cli := func(args ...string) string {
		out, _ := exec.CommandContext(ctx, binary, append(args, "--endpoint", "unix://"+filepath.Join(second.DataDir(), "admin.sock"))...).CombinedOutput() // a degraded fleet is no exit 0
		return string(out)
	}
	require.Regexp(t, `(?m)^Counter +`+second.Name, cli("cluster", "roles"))
	require.Regexp(t, `"role": *"Role\(128\)",\s*"role_name": *"Counter"`, cli("cluster", "roles", "-o", "json"))
	require.Contains(t, cli("cluster", "why", "role/counter"), "role/Role(128) is")
	require.Contains(t, cli("cluster", "doctor", "-o", "json"), "2 daemons have counted")

	stale := fmt.Sprintf(`SELECT coordination.fence(128::smallint, (SELECT generation FROM coordination.fence WHERE role = 128), %d)`, before)
	require.ErrorContains(t, f.Query(ctx, stale, nil, nil), "FY001", "the old epoch is fenced")
	require.ErrorContains(t, f.Query(ctx, `UPDATE counter.ticks SET count = 0 RETURNING count`, nil, nil), "FY002", "a write needs the fence")
}
