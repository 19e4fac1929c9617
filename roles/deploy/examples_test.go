//go:build e2e

// This test runs the example Go modules on a real daemon.

package deploy_test

import (
	"crypto/rand"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli"
	"github.com/forgeyard/forgeyard/roles/deploy"
	processes "github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/scenario"
)

// buildExamples needs a forgeyard built without the race detector, under which compiling a Go module takes most of a minute. Building the examples also runs
// each of their test vectors through package guest on the real WebAssembly host.
func buildExamples(t testing.TB, forgeyard string) (*deploy.Artifact, []byte) {
	out := filepath.Join(t.TempDir(), "modules.tar")
	text, err := exec.Command(forgeyard, "deploy", "build", "../../cmd/forgeyard/examples/modules", "--offline", "--out", out).CombinedOutput()
	require.NoError(t, err, string(text))
	data, err := os.ReadFile(out)
	require.NoError(t, err)
	a, err := deploy.ReadArtifact(data)
	require.NoError(t, err)
	return a, data
}

// largePush returns a unique push payload of nearly size bytes that adds many files. It lists each file twice, as Gitea does.
func largePush(size int) string {
	const file = `"vendor/example.org/some-group/some-library/internal/generated/zz_generated_file.go",`
	files := strings.Repeat(file, (size-256)/len(file)/2) + `"README"`
	return fmt.Sprintf(`{"ref":"refs/heads/main","after":"%x","commits":[{"added":[%s]}],"head_commit":{"added":[%[2]s]},"repository":{"full_name":"acme/app"}}`, rand.Text()[:20], files)
}

// pushStartsRun sends a signed push to the example hook.
func (f *processFleet) pushStartsRun(body string, header ...string) {
	f.t.Helper()
	secret, err := os.ReadFile(f.HookSecretFile())
	require.NoError(f.t, err)
	status, r := f.api(f.Nodes()[0]).push(body, append(header, signatureHeader, sign(string(secret), body), "X-GitHub-Event", "push")...)
	require.Equal(f.t, http.StatusCreated, status, r.Message)
	require.Equal(f.t, "building main", r.Message)
}

// This test is not parallel, because the largest push needs seconds of CPU time at a low priority.
func TestExampleModulesCanBeDeployedAndEnforceTheirPolicies(t *testing.T) {
	forgeyard := scenario.Binary(t)
	examples, data := buildExamples(t, forgeyard)
	m := examples.Manifest
	require.Equal(t, []string{"admission.policy", "hook.push"}, m.Names())
	require.Contains(t, m.Toolchain, "wasip1")
	for _, module := range m.Modules {
		require.NotEmpty(t, module.Vectors)
	}
	f := startProcesses(t, processes.Options{Binary: forgeyard, Nodes: 1})
	n := f.Nodes()[0]
	f.api(n).deploy(data)

	for _, size := range []int{1e6, 25 << 20} {
		f.pushStartsRun(largePush(size))
	}
	f.pushStartsRun(url.Values{"payload": {largePush(1.5e6)}}.Encode(), "Content-Type", formType)

	script := filepath.Join(t.TempDir(), "ci.yaml")
	require.NoError(t, os.WriteFile(script, []byte("jobs:\n  - name: a\n    labels: [no-such-agent]\n    run: sudo true\n"), 0o600))
	deniesSudo := func() {
		require.Contains(t, runCLI(t, n.Endpoint(), "run submit "+script).exited(cli.ExitFailed), "job a may not use sudo")
	}
	deniesSudo()

	compiledAt := func() (times []time.Time) {
		files, err := filepath.Glob(filepath.Join(n.DataDir(), "cache", "compiled", "*", "code", "*", "*"))
		require.NoError(t, err)
		require.Len(t, files, len(m.Modules))
		for _, file := range files {
			info, err := os.Stat(file)
			require.NoError(t, err)
			times = append(times, info.ModTime())
		}
		return times
	}
	before := compiledAt()
	f.restart(n)
	deniesSudo()
	require.Equal(t, before, compiledAt(), "a restart compiles nothing")
}

// restart kills a daemon, and waits until its next process is ready.
func (f *processFleet) restart(n *processes.Node) {
	require.NoError(f.t, n.Kill())
	require.NoError(f.t, n.Resume(f.t.Context()))
	await(f.t, "it is ready again", f.api(n).ready)
}
