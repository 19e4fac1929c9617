//go:build e2e

// This file builds the embedding guide and example as separate modules, and tests that their role fails over.

package faults

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/testkit/fleet"
)

// buildEmbedder builds dir as a separate Go module, so that it cannot import internal packages.
func buildEmbedder(t *testing.T, dir string) string {
	root, err := filepath.Abs("../../..")
	require.NoError(t, err)
	runGo(t, dir, "mod", "init", "example.com/embedder")
	runGo(t, dir, "work", "init", ".", root) // Use a Go workspace, because unlike a replace directive it shares this module's build cache.
	runGo(t, dir, "build", "-buildvcs=false", "-o", "embedder", ".")
	return filepath.Join(dir, "embedder")
}

func runGo(t *testing.T, dir string, args ...string) {
	cmd := exec.CommandContext(t.Context(), "go", args...)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "go %v: %s", args, out)
}

// guideFile matches a file's name at the end of a paragraph, and the block with its content.
var guideFile = regexp.MustCompile("(?s)`([\\w.]+)`:\n\n```(?:go|sql)\n(.*?)```")

func TestEmbeddingGuideExampleWorks(t *testing.T) {
	t.Parallel()
	guide, err := os.ReadFile("../../../docs/embedding.md")
	require.NoError(t, err)
	dir, err := os.MkdirTemp("", "guide") // Do not use t.TempDir, because another user must be able to enter the directory.
	require.NoError(t, err)
	defer os.RemoveAll(dir)
	require.NoError(t, os.Chmod(dir, 0o755))
	files, lines := guideFile.FindAllSubmatch(guide, -1), 0
	require.Len(t, files, 3)
	for _, file := range files {
		lines += bytes.Count(file[2], []byte("\n"))
		require.NoError(t, os.WriteFile(filepath.Join(dir, string(file[1])), file[2], 0o644))
	}
	require.LessOrEqual(t, lines, 70)

	binary := buildEmbedder(t, dir)
	for _, command := range []string{"host keep", "host run", "host user", "standalone", "agent", "fleet apply"} {
		help, err := exec.CommandContext(t.Context(), binary, strings.Fields(command+" --help")...).CombinedOutput()
		require.NoError(t, err)
		require.Contains(t, string(help), "Usage:\n  forgeyard "+command)
	}

	runGo(t, dir, "test", "-c", "-vet=off", "-o", "guide.test", ".")
	passes := func(user *syscall.Credential, env ...string) {
		test := exec.CommandContext(t.Context(), filepath.Join(dir, "guide.test"), "-test.v")
		test.Dir, test.Env, test.SysProcAttr = dir, append(os.Environ(), append(env, "PWD="+dir)...), &syscall.SysProcAttr{Credential: user}
		out, err := test.CombinedOutput()
		require.NoError(t, err, "%s", out)
		require.Contains(t, string(out), "--- PASS: TestFailover")
	}
	passes(nil)
	if os.Geteuid() == 0 {
		const nobody = 65534 // The user nobody has no Go build cache, and is therefore given the finished binary.
		passes(&syscall.Credential{Uid: nobody, Gid: nobody}, "FORGEYARD_EMBEDDER_BIN="+binary, "HOME="+dir)
	}
}

func TestCustomRoleOfAnEmbeddingProgramFailsOver(t *testing.T) {
	t.Parallel()
	source := t.TempDir()
	require.NoError(t, os.CopyFS(source, os.DirFS("../../../cmd/forgeyard/examples/embedding")))
	binary := buildEmbedder(t, source)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	dir, err := os.MkdirTemp("", "embed") // Use a short name, because the paths of Unix sockets below it have a length limit.
	require.NoError(t, err)
	defer os.RemoveAll(dir)
	f, err := fleet.Start(ctx, fleet.Options{Dir: dir, Binary: binary, Agents: 1})
	require.NoError(t, err)
	defer func() { require.NoError(t, f.Stop(context.WithoutCancel(ctx))) }()

	// writer waits until the custom role has written to the database under an epoch greater than `above`. It returns the owner and that epoch.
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
		// The error is ignored, because the exit status is nonzero for a degraded fleet.
		out, _ := exec.CommandContext(ctx, binary, append(args, "--endpoint", "unix://"+filepath.Join(second.DataDir(), "admin.sock"))...).CombinedOutput()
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
