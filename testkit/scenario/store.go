// This file tests an outage of the artifact store, and that user data never reaches the Raft log.

package scenario

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/runner/model"
)

// largeLog is a script whose log must go to the artifact store, because it is too large to be sent inline when the job completes.
const largeLog = "seq 5000"

// StoreAway makes the artifact store's directory disappear, like a lost mount. Jobs that do not need the store must
// finish. A job that fetches an artifact must keep its lease and report what it waits for, and a source upload must be
// refused with a reason. Once the directory is back, all jobs must finish with complete logs.
func StoreAway(t testing.TB, w *World) {
	ctx := bounded(t)
	g := w.gate(t, "store")
	build := shell("build", "echo 42 > answer")
	build.Outputs = []model.Output{{Name: "answer", Path: "answer"}}
	hold := shell("hold", g.wait())
	use := shell("use", "cat answer")
	use.Needs = []string{"build", "hold"}
	run := w.submit(t, "bytes", build, hold, use)
	eventually(t, "the artifact is stored", func() bool { return w.job(t, run, "build").State == model.JobSucceeded })
	eventually(t, "its log is stored", func() bool { return w.job(t, run, "build").Leases[0].LogFinal })

	store, away := filepath.Join(w.Dir(), "cas"), filepath.Join(w.Dir(), "cas.away")
	require.NoError(t, os.Rename(store, away))
	g.open(t)
	var note string
	eventually(t, "the job says what it waits for", func() bool {
		if leases := w.job(t, run, "use").Leases; len(leases) > 0 {
			note = leases[0].Note
		}
		return note != ""
	})
	require.Contains(t, note, "waiting for the output answer of build")
	plain := w.submit(t, "plain", shell("plain", largeLog))
	require.False(t, w.ended(t, plain, model.RunSucceeded).Jobs[0].Leases[0].LogFinal, "a log was stored in a store that is away")
	_, err := w.Upload(ctx, t.TempDir())
	require.ErrorContains(t, err, "FY-CAS-001")
	require.Equal(t, model.JobLeased, w.job(t, run, "use").State)

	require.NoError(t, os.Rename(away, store))
	done := w.ended(t, run, model.RunSucceeded)
	require.Equal(t, 1, done.Jobs[2].Attempt)
	require.Equal(t, "42\n", done.Jobs[2].Leases[0].OutputTail)
	eventually(t, "the log arrives", func() bool { return w.job(t, plain, "plain").Leases[0].LogFinal })
	t.Logf("meanwhile: %s", note)
}

// Canary asserts that user data never reaches Raft. It searches every daemon's Raft files for "word", which the test has
// put into its runs and their output. To prove that the search works, it also checks that it finds the daemon's name.
func Canary(t testing.TB, w *World, word string) {
	require.Positive(t, w.count(t, `SELECT count(*) FROM forge.runs WHERE name LIKE $1 || '%'`, word))
	for _, n := range w.Nodes() {
		dir := filepath.Join(n.DataDir(), "raft")
		require.Positive(t, occurrences(t, dir, n.Name), "the search finds nothing at all in the files of %s", n.Name)
		require.Zero(t, occurrences(t, dir, word), "%s has a user's bytes in its Raft files", n.Name)
	}
}

// NoEntries requires that a run with a log and an artifact adds nothing to the Raft log.
func NoEntries(t testing.TB, w *World, word string) {
	j := shell(word+"-job", "echo "+word+"-log; echo "+word+"-file > file")
	j.Outputs = []model.Output{{Name: "file", Path: "file"}}
	added := uint64(1)
	// Try several times. On an overloaded test machine a role may fail over, which adds an unrelated Raft entry.
	for try := 0; added > 0 && try < tries; try++ {
		before := w.settledIndex(t)
		w.ended(t, w.submit(t, word+"-quiet", j), model.RunSucceeded)
		added = w.settledIndex(t) - before
	}
	require.Zero(t, added, "a run was proposed to Raft")
}

// settledIndex returns the applied Raft index, once two consecutive readings of all daemons agree.
func (w *World) settledIndex(t testing.TB) (index uint64) {
	t.Helper()
	eventually(t, "the log rests", func() bool {
		var seen []uint64
		for range 2 {
			for _, n := range w.Nodes() {
				s, err := n.Status(bounded(t))
				require.NoError(t, err)
				seen = append(seen, s.AppliedIndex)
			}
		}
		index = seen[0]
		for _, i := range seen {
			if i != index {
				return false
			}
		}
		return true
	})
	return index
}

// occurrences counts the files below dir that hold a text.
func occurrences(t testing.TB, dir, text string) (n int) {
	t.Helper()
	require.NoError(t, filepath.WalkDir(dir, func(path string, d os.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		b, err := os.ReadFile(path)
		if err == nil && contains(b, text) {
			n++
		}
		return err
	}))
	return n
}
