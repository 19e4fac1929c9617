//go:build e2e

// This file tests the packages of make dist, and the workflow that publishes them.

package testkit

import (
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestPackageVersionsSortLikeTheirCommits(t *testing.T) {
	// Build a history in which the commit hashes decrease, and the first commits are made in the same second.
	history := exec.Command("sh", "-ec", `
		export GIT_CONFIG_GLOBAL=/dev/null GIT_COMMITTER_DATE=2027-01-01T12:00:00Z
		commit() { git -c user.name=test -c user.email=test@example.org commit --quiet --allow-empty -m change; }
		git init --quiet --initial-branch main
		echo 0.9.0+ffff
		commit; "$0" 0.10.0+ffff
		commit; "$0" 0.10.0+eeee
		commit; git tag v0.10.0-rc.1; "$0" 0.10.0-rc.1
		commit; "$0" 0.10.0+dddd
		commit; git tag v0.10.0; "$0" 0.10.0+cccc
		commit; "$0" 0.10.0+9999
		commit; git tag v0.10.1; "$0" 0.10.1
		commit; "$0" 0.10.0+8888
		commit; "$0" 0.11.0+7777
		GIT_COMMITTER_DATE=2027-01-01T05:00:00-08:00
		commit; git clone --quiet --depth 1 "file://$PWD" shallow; cd shallow; "$0" 0.11.0+6666`,
		filepath.Join(moduleRoot(t), ".ci", "package-version"))
	history.Dir, history.Stderr = t.TempDir(), t.Output()
	out, err := history.Output()
	require.NoError(t, err)
	versions := strings.Fields(string(out))
	require.Contains(t, versions, "0.10.0")
	for i, newer := range versions[1:] {
		older := versions[i]
		require.NoError(t, exec.Command("dpkg", "--compare-versions", older, "lt", newer).Run(), "dpkg: %s, %s", older, newer)
		order := outputLines(t, "rpm", "--eval", `%{lua: print(rpm.vercmp("`+older+`", "`+newer+`"))}`)
		require.Equal(t, []string{"-1"}, order, "rpm: %s, %s", older, newer)
	}
}

func TestLintianReportsNoError(t *testing.T) {
	dist := t.TempDir()
	outputLines(t, "make", "dist", "TARGETS=linux/"+runtime.GOARCH, "FORMATS=deb", "DIST="+dist)
	packages, err := filepath.Glob(filepath.Join(dist, "forgeyard_*.deb"))
	require.NoError(t, err)
	require.Len(t, packages, 1)
	require.NotContains(t, filepath.Base(packages[0]), "~")
	report, err := exec.Command("lintian", "--fail-on", "error", packages[0]).CombinedOutput()
	require.NoError(t, err, "%s", report)
}

// Without check-latest, a runner uses whichever patch its image has, which may lack security fixes.
func TestWorkflowsUseTheNewestPatchOfGo(t *testing.T) {
	workflows, err := filepath.Glob(filepath.Join(moduleRoot(t), ".github", "workflows", "*.yml"))
	require.NoError(t, err)
	require.NotEmpty(t, workflows)
	for _, workflow := range workflows {
		text, err := os.ReadFile(workflow)
		require.NoError(t, err)
		for _, step := range strings.Split(string(text), "actions/setup-go@")[1:] {
			require.Regexp(t, `^v\d+\s+with:\s+go-version: '1\.27'\s+check-latest: true\s`, step, workflow)
		}
	}
}

func TestDistWarnsOfAnOldPatchOfGo(t *testing.T) {
	for version, warns := range map[string]bool{
		"go1.27rc2": true, "go1.27.0": true, "go1.27.4": true, "go1.27.4-X:nodwarf5": true,
		"go1.27.5": false, "go1.27.10": false,
	} {
		out, err := exec.Command(filepath.Join(moduleRoot(t), ".ci", "go-faults"), version).CombinedOutput()
		require.NoError(t, err, version)
		require.Equal(t, warns, strings.Contains(string(out), "1.27.5 or newer"), version)
	}
	module, err := os.ReadFile(filepath.Join(moduleRoot(t), "go.mod"))
	require.NoError(t, err)
	require.Contains(t, string(module), "\ngo 1.27.0\n", "an older patch of Go would download a toolchain")
	require.NotContains(t, string(module), "\ntoolchain ")
}
