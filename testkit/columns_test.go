// This file tests .ci/columns, which limits the width of new lines, in a repository of its own.

package testkit

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestLintRefusesOnlyLongLinesThatAreNewAndCanBeWrapped(t *testing.T) {
	script, err := filepath.Abs("../.ci/columns")
	require.NoError(t, err)
	dir := t.TempDir()
	run := func(program string, args ...string) (string, error) {
		command := exec.Command(program, args...)
		command.Dir = dir
		command.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + dir}
		out, err := command.CombinedOutput()
		return string(out), err
	}
	git := func(args ...string) {
		out, err := run("git", append([]string{"-c", "user.name=test", "-c", "user.email=test@invalid"}, args...)...)
		require.NoError(t, err, out)
	}
	write := func(name string, lines ...string) {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(strings.Join(lines, "\n")+"\n"), 0o600))
	}
	words, word := strings.Repeat("word ", 25), strings.Repeat("x", 125)

	write("old.go", "// stays "+words, "// moves "+words, "// changes "+words)
	out, err := run(script)
	require.NoError(t, err, out)
	require.Contains(t, out, "skipped", "an unpacked archive has no history")
	git("init")
	git("add", ".")
	git("commit", "-m", "Release")
	git("tag", "released")

	write("old.go", "// stays "+words, "// has changed "+words)
	write("fine.go", "// moves "+words, "\t// é "+words[:111], "\t\""+word+"\",", "\tA int `json:\""+words+"\"`",
		"const query = `", words, "`")
	git("add", ".")
	git("commit", "-m", "Change")
	write("untracked.go", "// a ` in a comment", "\t// é "+words[:112], "\t\""+words+"\",", "// another `")

	out, err = run(script, "released")
	require.Error(t, err, out)
	refused := regexp.MustCompile(`\w+\.go:\d+`).FindAllString(out, -1)
	require.Equal(t, []string{"old.go:2", "untracked.go:2", "untracked.go:3"}, refused)
}
