// These tests check that the journal's size is limited.

package journal

import (
	"bufio"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/runner/internal/spool"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

// Compaction moves finished leases to the archive. The journal must still remember the highest epoch
// that it has seen, and every lease that a daemon could offer again, even after a restart.
func TestCompactionLimitsTheSizeOfTheJournal(t *testing.T) {
	dir := t.TempDir()
	j, err := Open(dir, 30)
	require.NoError(t, err)
	_, _, err = j.Admit(1, Watermark{Generation: 1, Epoch: 9})
	require.NoError(t, err)
	require.NoError(t, j.Write(Entry{What: EntryStart, Lease: "runs"}, true))
	require.NoError(t, j.Write(Entry{What: EntryStart, Lease: "ended"}, true))
	require.NoError(t, j.Write(Entry{What: EntryFinish, Lease: "ended", Outcome: model.Succeeded, LogBytes: 7}, true))
	for i := range 200 {
		for _, what := range []EntryKind{EntryDispatch, EntryStart, EntryFinish, EntryClose} {
			require.NoError(t, j.Write(Entry{What: what, Lease: fmt.Sprint(i)}, false))
		}
		require.LessOrEqual(t, lines(t, filepath.Join(dir, StartsFile)), 30)
		require.LessOrEqual(t, len(j.started), 30)
	}
	require.LessOrEqual(t, lines(t, filepath.Join(dir, OldStartsFile)), 31)
	check := func() {
		require.True(t, j.HasStarted("runs") && j.HasStarted("ended"))
		require.Equal(t, model.Succeeded, j.open["ended"].Outcome)
		require.EqualValues(t, 7, j.open["ended"].LogBytes)
		ok, _, err := j.Admit(1, Watermark{Generation: 1, Epoch: 8})
		require.NoError(t, err)
		require.False(t, ok)
	}
	check()
	require.NoError(t, j.Close())
	j, err = Open(dir, 1) // Open compacts the journal.
	require.NoError(t, err)
	require.Equal(t, 2, lines(t, filepath.Join(dir, StartsFile)))
	check()
	require.NoError(t, j.Write(Entry{What: EntryStart, Lease: "next"}, true), "it is the new file that is written to")
	require.Equal(t, 3, lines(t, filepath.Join(dir, StartsFile)))
	require.NoError(t, j.Close())
}

func TestJournalKeepsALogsLengthUntilTheLogIsRemoved(t *testing.T) {
	dir := t.TempDir()
	j, err := Open(dir, 1)
	require.NoError(t, err)
	s := spool.New(dir, "unsent", 0, spool.NewSpace(dir, 1, 0))
	require.NoError(t, s.Create())
	for _, lease := range []string{"unsent", "sent"} {
		require.NoError(t, j.Write(Entry{What: EntryFinish, Lease: lease, LogBytes: 7}, false))
		require.NoError(t, j.Write(Entry{What: EntryClose, Lease: lease}, false))
	}
	require.EqualValues(t, 7, j.LogBytes("unsent"))
	require.NoError(t, s.Remove())
	j.ForgetLog("unsent")
	require.Empty(t, j.unsent)
	require.NoError(t, j.Close())
}

func lines(t *testing.T, path string) int {
	t.Helper()
	f, err := os.Open(path)
	require.NoError(t, err)
	defer f.Close()
	n := 0
	for s := bufio.NewScanner(f); s.Scan(); {
		n++
	}
	return n
}

// An endless line is refused before it is read into memory.
func TestJournalRefusesAnOverlongLine(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, os.Symlink("/dev/zero", filepath.Join(dir, StartsFile)))
	_, err := Open(dir, 0)
	require.ErrorContains(t, err, "the entry is longer")
}
