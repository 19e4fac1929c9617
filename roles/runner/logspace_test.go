// This test covers, in virtual time, the disk quota of an agent's logs while no daemon can store them.

package runner_test

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

// writer is an executor whose tasks write 600,000 bytes and end.
var writer = runner.ExecutorFunc(func(_ context.Context, _ runner.Task, out io.Writer) runner.Exit {
	for range 600 {
		_, _ = io.WriteString(out, strings.Repeat("x", 1000))
	}
	return exit(0)
})

// wrote runs a log-writing job under the given lease, and requires that it succeeds.
func wrote(c *carried, lease string) {
	c.Helper()
	c.begin(order(lease, 1, 1))
	for {
		m, err := c.Receive(c.Context())
		require.NoError(c, err)
		if m.Complete != nil && m.Complete.Lease == lease {
			require.Equal(c, model.Succeeded, m.Complete.Outcome, "a log never holds up its job")
			break
		}
	}
	say(c.T, c.Link, runner.Message{Completed: &runner.Completed{Lease: lease, Accepted: true}})
}

func spooled(t *testing.T, dir string) (bytes int64) {
	t.Helper()
	logs, err := os.ReadDir(filepath.Join(dir, "logs"))
	require.NoError(t, err)
	for _, e := range logs {
		info, err := e.Info()
		if os.IsNotExist(err) { // The agent has just removed the file.
			continue
		}
		require.NoError(t, err)
		bytes += info.Size()
	}
	return bytes
}

// An agent's unsent logs share one disk quota, which also covers logs from before a restart. Output
// beyond the quota is replaced by a notice. A log stops counting once a daemon has stored it.
func TestUnsentLogsStayWithinASharedQuota(t *testing.T) {
	const most = 1_000_000
	ends := func(n int, why string) string {
		return strings.Repeat("x", n) + "\n== the log ends here: " + why + ", the rest of the output was dropped\n"
	}
	full := fmt.Sprintf("the logs that the agent holds are limited to %d bytes together", most)
	bound := func(cfg *runner.AgentConfig) { cfg.LogSpace = most }
	synctest.Test(t, func(t *testing.T) {
		w, dir := newMemoryStore(), t.TempDir()
		w.setDown(true)
		c := carry(t, dir, w, writer, bound)
		wrote(c, "l1")
		c.stop()
		c = carry(t, dir, w, writer, bound)
		wrote(c, "l2")
		wrote(c, "l3")
		require.LessOrEqual(t, spooled(t, dir), int64(most+1000))
		w.setDown(false)
		for lease, want := range map[string]string{"l1": strings.Repeat("x", 600_000), "l2": ends(400_000, full), "l3": ends(0, full)} {
			require.True(t, w.awaitFinalLog(t, lease) == want, "the log of %s", lease)
		}
		synctest.Wait()
		require.Zero(t, spooled(t, dir))
		wrote(c, "l4")
		require.Len(t, w.awaitFinalLog(t, "l4"), 600_000, "those that are stored made room")
		c.stop()
	})
	t.Run("left by another configuration", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			w, dir := newMemoryStore(), t.TempDir()
			w.setDown(true)
			c := carry(t, dir, w, writer)
			wrote(c, "l1")
			wrote(c, "l2")
			require.EqualValues(t, 1_200_000, spooled(t, dir))
			c.stop()
			w.setDown(false)
			c = carry(t, dir, w, writer, bound)
			logs := []string{w.awaitFinalLog(t, "l1"), w.awaitFinalLog(t, "l2")}
			require.ElementsMatch(t, []int{600_000, len(ends(400_000, full))}, []int{len(logs[0]), len(logs[1])})
			require.Contains(t, logs, ends(400_000, full))
			c.stop()
		})
	})
	t.Run("a disk with little left", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			w, dir := newMemoryStore(), t.TempDir()
			w.setDown(true)
			c := carry(t, dir, w, writer)
			wrote(c, "l1")
			c.stop()
			w.setDown(false)
			c = carry(t, dir, w, writer, func(cfg *runner.AgentConfig) { cfg.DiskFree = 1 << 60 })
			wrote(c, "l2")
			low := "fewer than %d bytes are free on the agent's disk"
			require.Equal(t, ends(0, fmt.Sprintf(low, 1<<56)), w.awaitFinalLog(t, "l1"))
			require.Equal(t, fmt.Sprintf("\n== output is missing here: "+low+"\n", 1<<59), w.awaitFinalLog(t, "l2"), "600 writes, one line")
			c.stop()
		})
	})
}
