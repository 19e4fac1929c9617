// This file tests a node whose files are taken away while it runs.

package raftnode

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestRunningNodeDetectsADeletedRaftFile(t *testing.T) {
	bubble(t, 0, func(t *testing.T, f *fleet) {
		m := f.add()
		m.start(bootstrap, func(c *Config) { c.ProbeDisk = func() error { return nil } })
		f.leader()
		expect := func(lost string, fault bool) {
			t.Helper()
			<-time.After(2 * probeInterval)
			require.Equal(t, lost, m.node.LostFile())
			require.Equal(t, fault, m.node.View().Condition.DiskFault != "")
		}
		log, aside := filepath.Join(m.dir, "raft/raft.db"), filepath.Join(m.dir, "aside")
		require.NoError(t, os.Rename(log, aside))
		expect(log, false) // A cluster's only member keeps working despite the lost file, because no other node could take over.
		require.NoError(t, os.WriteFile(log, []byte("a copy"), 0o600))
		expect(log, false)
		require.NoError(t, os.Rename(aside, log))

		f.grow(3)
		for _, file := range []string{log, filepath.Dir(log), filepath.Join(m.dir, "identity/raft-marker.json"), filepath.Join(m.dir, "identity/raft-tail")} {
			require.NoError(t, os.Rename(file, aside))
			if file == filepath.Dir(log) {
				expect(log, true)
			} else {
				expect(file, true)
			}
			require.NoError(t, os.Rename(aside, file))
			expect("", false)
		}
	})
}
