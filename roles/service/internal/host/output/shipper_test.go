//go:build e2e

// This file tests that a real log shipper (rsyslog), with the configuration of docs/logs.md, reads a log while the log is rotated.

package output

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestRsyslogLosesNoLine(t *testing.T) {
	page, err := os.ReadFile("../../../../../docs/logs.md")
	require.NoError(t, err)
	dir := t.TempDir()
	file, shipped := filepath.Join(dir, "environments/shop/production/output.log"), filepath.Join(dir, "shipped")
	require.NoError(t, os.MkdirAll(filepath.Dir(file), 0o755))
	input := regexp.MustCompile("(?s)```\n(module.*?)```").FindSubmatch(page)[1]
	config := fmt.Sprintf("global(workDirectory=%q)\n%s\naction(type=\"omfile\" file=%q)\n",
		dir, strings.ReplaceAll(string(input), "/var/lib/forgeyard-host", dir), shipped)
	require.NoError(t, os.WriteFile(filepath.Join(dir, "conf"), []byte(config), 0o600))
	l := newLog(t, file, Limits{Keep: 10 << 20})
	say(l, "1", "line 0 ")
	shipper := exec.Command("/usr/sbin/rsyslogd", "-n", "-f", filepath.Join(dir, "conf"), "-i", filepath.Join(dir, "pid"))
	require.NoError(t, shipper.Start(), "`make programs` installs rsyslog")
	t.Cleanup(func() { _, _ = shipper.Process.Kill(), shipper.Wait() })

	// Each burst of lines fills three quarters of a log file, so most log rotations happen before rsyslog has caught up.
	const bursts, lines = 8, 3000
	seen := map[string]bool{}
	for burst := range bursts + 1 {
		require.Eventually(t, func() bool {
			text, _ := os.ReadFile(shipped)
			for _, number := range regexp.MustCompile(`line \d+ `).FindAll(text, -1) {
				seen[string(number)] = true
			}
			return len(seen) == burst*lines+1
		}, 2*time.Minute, 100*time.Millisecond, "lines of burst %d are missing", burst)
		for i := 1; i <= lines && burst < bursts; i++ {
			say(l, "1", fmt.Sprintf("line %d %0220d", burst*lines+i, 0))
		}
	}
	rotated, err := filepath.Glob(file + ".*")
	require.NoError(t, err)
	require.GreaterOrEqual(t, len(rotated), 5)
}
