// These tests cover the journal after a crash or a failed write.

package journal

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// A torn last line is dropped. All complete lines are kept, and the next write starts a new line.
func TestJournalDropsATornLastLine(t *testing.T) {
	dir := t.TempDir()
	j, err := Open(dir, 0)
	require.NoError(t, err)
	require.NoError(t, j.Write(Entry{What: EntryStart, Lease: "l1"}, true))
	require.NoError(t, j.Write(Entry{What: EntryStart, Lease: "l2"}, true))
	require.NoError(t, j.Write(Entry{What: EntryClose, Lease: "l2"}, true))
	require.NoError(t, j.Close())
	path := filepath.Join(dir, StartsFile)
	whole, err := os.ReadFile(path)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(path, append(whole, `{"what":"start","lease":"l3`...), 0o600))

	j, err = Open(dir, 0)
	require.NoError(t, err)
	require.True(t, j.HasStarted("l1") && j.HasStarted("l2"))
	require.False(t, j.HasStarted("l3"))
	require.Len(t, j.open, 1)
	require.NoError(t, j.Write(Entry{What: EntryStart, Lease: "l4"}, true))
	require.NoError(t, j.Close())
	j, err = Open(dir, 0)
	require.NoError(t, err)
	require.True(t, j.HasStarted("l4"))
	require.NoError(t, j.Close())

	require.NoError(t, os.WriteFile(path, []byte("garbage\n"), 0o600))
	_, err = Open(dir, 0)
	require.ErrorContains(t, err, "at byte 0", "a damaged journal is no empty one")
}

// A failed write may leave a partial line in the journal, so nothing may be appended after it.
func TestJournalRefusesWritesAfterAFailedWrite(t *testing.T) {
	j, err := Open(t.TempDir(), 0)
	require.NoError(t, err)
	require.NoError(t, j.starts.Close())
	require.Error(t, j.Write(Entry{What: EntryStart, Lease: "l1"}, true))
	require.False(t, j.HasStarted("l1"))
	require.Error(t, j.Failed())
	require.NoError(t, j.lock.Close())
}
