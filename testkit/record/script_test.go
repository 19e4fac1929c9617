// This file tests that all suites share one record, whatever their working directory.

package record

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// Each suite runs in its own directory, so a relative path would give each a separate file.
func TestRelativeRecordFilePathIsRefused(t *testing.T) {
	t.Setenv(FileEnv, filepath.Join("bin", "record.jsonl"))
	t.Chdir(t.TempDir())
	r := &run{TB: t}
	r.do(func() { Begin(r, "s").Add("kill", 1) })
	require.True(t, r.failed)
	require.NoDirExists(t, "bin")
}

// The chaos and soak scripts must make the record file's path absolute. A fake go command captures the path that they pass on.
func TestChaosScriptsMakeTheRecordFilePathAbsolute(t *testing.T) {
	here, err := os.Getwd()
	require.NoError(t, err)
	for _, script := range []string{"chaos", "soak"} {
		for _, c := range []struct{ told, want string }{
			{"", "bin/chaos-record.jsonl"}, {"kept/record.jsonl", "kept/record.jsonl"}, {"/nowhere/record.jsonl", "/nowhere/record.jsonl"},
		} {
			dir := t.TempDir()
			if !filepath.IsAbs(c.want) {
				c.want = filepath.Join(dir, c.want)
			}
			noted := filepath.Join(dir, "noted")
			fake := "#!/bin/sh\necho \"$" + FileEnv + "\" >>" + noted + "\n"
			require.NoError(t, os.WriteFile(filepath.Join(dir, "go"), []byte(fake), 0o700))
			cmd := exec.CommandContext(t.Context(), "/bin/sh", filepath.Join(here, "..", "..", ".ci", script), "60")
			cmd.Dir = dir
			cmd.Env = append(os.Environ(), "PATH="+dir+":"+os.Getenv("PATH"), FileEnv+"="+c.told, "PWD="+dir)
			text, err := cmd.CombinedOutput()
			require.True(t, err == nil || script == "chaos", "%s", text) // The script "chaos" may fail here, because its suites do not exist.
			got, err := os.ReadFile(noted)
			require.NoError(t, err)
			lines := strings.Fields(string(got))
			require.NotEmpty(t, lines)
			for _, line := range lines {
				require.Equal(t, c.want, line, "%s: %s", script, text)
			}
		}
	}
}
