//go:build e2e

// This file runs the retention of the Patroni recipe's dump task with restic.

package recipe

import (
	"os"
	"os/exec"
	"regexp"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestPatroniKeepsTheDumpFromBeforeAMigration(t *testing.T) {
	dir, repository := t.TempDir(), t.TempDir()
	write(t, dir, shop())
	forget := regexp.MustCompile(`restic forget .*`).Find(read(t, dir, "dumps/service.yaml"))
	run := func(script string, args ...string) string {
		cmd := exec.Command("sh", append([]string{"-ec", script, "sh"}, args...)...)
		cmd.Env = append(os.Environ(), "RESTIC_REPOSITORY="+repository, "RESTIC_PASSWORD=a", "RESTIC_CACHE_DIR="+dir)
		out, err := cmd.CombinedOutput()
		require.NoError(t, err, "%s", out)
		return string(out)
	}
	dump := func(host, tag string, at time.Time) {
		run(`echo "$2" | restic backup --stdin --host "$1" --tag "$2" --time "$3"`, host, tag, at.Format(time.DateTime))
	}
	run("restic init")
	year, month, day := time.Now().Date()
	noon := time.Date(year, month, day-1, 12, 0, 0, 0, time.Local)
	for i, tag := range []string{"oldest", "expired", "last-of-its-day"} {
		at := noon.AddDate(0, 0, -20).Add(time.Duration(i) * time.Minute)
		dump("shop", tag, at)
		dump("another", "foreign-"+tag[:3], at)
	}
	dump("shop", "before-the-harm", noon)
	for i := range 10 {
		dump("shop", "later", noon.Add(time.Duration(i+1)*time.Minute))
	}

	run(string(forget))
	left := run("restic snapshots --json")
	for _, tag := range []string{"before-the-harm", "last-of-its-day", "foreign-exp"} {
		require.Contains(t, left, tag)
	}
	require.NotContains(t, left, "expired")
}
