//go:build e2e

// This file tests the check of the exported API on a small module whose types move and change.

package testkit

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAPICompatibilityCheckFollowsTypesThatMovedToAnotherPackage(t *testing.T) {
	tool, dir := filepath.Join(t.TempDir(), "apimembers"), t.TempDir()
	build := exec.Command("go", "build", "-o", tool, "./.ci/apimembers")
	build.Dir = moduleRoot(t)
	out, err := build.CombinedOutput()
	require.NoError(t, err, "%s", out)
	write := func(name, text string) {
		require.NoError(t, os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o700))
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}
	run := func(args ...string) (string, error) {
		cmd := exec.Command(tool, args...)
		cmd.Dir = dir
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	const declarations = `
type Job struct{ Name string; Next *Job }
func (Job) Result() result { return result{} }
type result struct{ Code int }
type Runner interface{ Run(Job) }
type List[T any] struct{ Items []T }
`
	write("go.mod", "module example.com/m\ngo 1.26\n")
	write("old/old.go", "package old"+declarations)
	write("user/user.go", `package user; import "example.com/m/old"; func Start(old.List[old.Job]) {}`)
	listing, err := run()
	require.NoError(t, err, listing)
	write("released", listing)

	write("old/old.go", `package old; import "example.com/m/moved"; type (Job = moved.Task; Runner = moved.Runner; List[T any] = moved.List[T])`)
	for _, c := range []struct{ from, to, lost string }{
		{"Name string", "Name, Added string", ""},
		{"Name string", "Name int", "old.Job field Name string"},
		{"Name string", "Name string; tags []string", "old.Job comparable"},
		{"Code int", "Status int", "result field Code int"},
		{"Run(Job)", "Run(Job); Stop()", "old.Runner interface"},
		{"func (Job)", "func (*Job)", "old.Job method Result"},
		{"Items []T", "Items []*T", "old.List field Items"},
	} {
		write("moved/moved.go", "package moved"+strings.ReplaceAll(strings.Replace(declarations, c.from, c.to, 1), "Job", "Task"))
		report, err := run("released")
		require.Equal(t, c.lost != "", err != nil, "%s: %s", c.to, report)
		require.Contains(t, report, c.lost)
	}
}
