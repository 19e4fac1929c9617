//go:build e2e

// This file checks that the long tiers resume, with their real scripts and small jobs in a repository of its own.

package testkit

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// checkout is a repository whose jobs note their names in the file "ran" of the folder outside. A job fails if that
// folder has a file with its name.
type checkout struct {
	t            *testing.T
	dir, outside string
}

const (
	standInJobs = `
one two three:
	@echo $@$(SHARD) >>$$OUTSIDE/ran; test ! -e $$OUTSIDE/$@
editing:
	@echo $@ >>$$OUTSIDE/ran; echo more >>notes
`
	standInHosts = `package hosts

import ("fmt"; "os"; "testing")

func fails(name string) bool { _, err := os.Stat(os.Getenv("OUTSIDE") + "/" + name); return err == nil }

func run(t *testing.T) {
	ran, _ := os.OpenFile(os.Getenv("OUTSIDE")+"/ran", os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	fmt.Fprintln(ran, t.Name())
	t.Run("part", func(*testing.T) {})
	if fails(t.Name()) { t.Fail() }
	if fails("crash" + t.Name()) { os.Exit(3) }
}

func TestMain(m *testing.M) { if m.Run(); fails("leak") && fails("ran") { os.Exit(1) } }
func TestOne(t *testing.T)  { run(t) }
func TestTwo(t *testing.T)  { run(t) }
`
)

func newCheckout(t *testing.T) checkout {
	c := checkout{t, t.TempDir(), t.TempDir()}
	require.NoError(t, os.CopyFS(filepath.Join(c.dir, ".ci"), os.DirFS(filepath.Join(moduleRoot(t), ".ci"))))
	for name, text := range map[string]string{
		"Makefile": standInJobs, "go.mod": "module example.org/hosts\n\ngo 1.27\n", "hosts_test.go": standInHosts,
		".ci/packages": "#!/bin/sh\necho .\n",
	} {
		require.NoError(t, os.WriteFile(filepath.Join(c.dir, name), []byte(text), 0o700))
	}
	c.runs(true, "git init -q && git add . && "+commitAll)
	return c
}

const commitAll = "git -c user.name=a -c user.email=a@example.org commit -qam change --allow-empty"

// runs checks whether a script succeeds, and which jobs it runs. It returns the output.
func (c checkout) runs(succeeds bool, script string, jobs ...string) string {
	c.t.Helper()
	ran := filepath.Join(c.outside, "ran")
	require.NoError(c.t, os.RemoveAll(ran))
	cmd := exec.Command("sh", "-c", "export GOCACHE=$(go env GOCACHE) XDG_CACHE_HOME=$OUTSIDE; "+script)
	cmd.Dir = c.dir
	cmd.Env = append(os.Environ(), "OUTSIDE="+c.outside, "MAKEFLAGS=", "SHARD=", "FRESH=", "FIXED_SEED=")
	out, err := cmd.CombinedOutput()
	require.Equal(c.t, succeeds, err == nil, "%s: %v\n%s", script, err, out)
	noted, _ := os.ReadFile(ran) // The file is missing if no job has run.
	require.ElementsMatch(c.t, jobs, strings.Fields(string(noted)), "%s\n%s", script, out)
	return string(out)
}

func TestRepeatedNightlyRunsOnlyTheJobsThatHaveNotPassed(t *testing.T) {
	const nightly = ".ci/tiers --keep-going --resume two:1/2,two:2/2 one+three"
	c, all := newCheckout(t), []string{"one", "two1/2", "two2/2", "three"}
	c.runs(false, "touch $OUTSIDE/two; "+nightly, all...)
	table := c.runs(true, "rm $OUTSIDE/two; "+nightly, "two1/2", "two2/2")
	require.Regexp(t,
		`two:1/2 +passed .*CPU\ntwo:2/2 +passed .*\none +passed .*earlier run\nthree +passed .*\ntotal`, table)
	c.runs(true, nightly)
	c.runs(true, "test -z \"$(git status --porcelain)\"")

	for _, change := range []string{
		"FRESH=1 ", "FIXED_SEED=1 ", "echo >>Makefile; ", "echo a >new; ", "echo b >new; ", commitAll + "; ",
	} {
		c.runs(true, change+nightly, all...)
	}
	for range 2 {
		c.runs(true, ".ci/tiers --resume editing; rm notes", "editing")
		c.runs(true, ".ci/tiers one", "one")
	}
	c.runs(false, "touch $OUTSIDE/one; .ci/tiers one two", "one")
}

func TestRepeatedHosttestRunsOnlyTheTestsThatHaveNotPassed(t *testing.T) {
	c := newCheckout(t)
	table := c.runs(false, "touch $OUTSIDE/crashTestTwo; .ci/hosttest", "TestOne", "TestTwo")
	require.Regexp(t, `TestOne +passed .*\nTestTwo +did not finish\n`, table)
	table = c.runs(false, "mv $OUTSIDE/crashTestTwo $OUTSIDE/TestTwo; .ci/hosttest", "TestTwo")
	require.Regexp(t, `TestOne +passed .*earlier run\nTestTwo +FAILED`, table)
	c.runs(false, "mv $OUTSIDE/TestTwo $OUTSIDE/leak; .ci/hosttest", "TestTwo")
	c.runs(true, "rm $OUTSIDE/leak; .ci/hosttest", "TestTwo")
	c.runs(true, ".ci/hosttest")
	c.runs(true, ".ci/hosttest -run One", "TestOne")
	c.runs(true, "FRESH=1 .ci/hosttest", "TestOne", "TestTwo")
}
