// This file fuzzes the journal's files, which a crash can truncate and a bad disk can corrupt.

package journal

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/seal"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/testkit/corpus"
)

func FuzzJournal(f *testing.F) {
	line := func(e Entry) string {
		b, err := json.Marshal(e)
		require.NoError(f, err)
		return string(b) + "\n"
	}
	high := func(epoch fsm.Epoch) string {
		b, err := json.Marshal(map[fsm.Role]Watermark{fsm.SchedulerLeader: {Generation: 1, Epoch: epoch}})
		require.NoError(f, err)
		return string(b)
	}
	start, finish := line(Entry{What: EntryStart, Lease: aLease, Job: "j", Attempt: 1, Epoch: 7, Generation: 1}), line(Entry{What: EntryFinish, Lease: aLease, Outcome: model.Succeeded})
	closed := line(Entry{What: EntryClose, Lease: aLease})
	corpus.Add(f, "started", start, high(7))
	corpus.Add(f, "finished", start+finish, high(7))
	corpus.Add(f, "closed", start+finish+closed, high(7))
	corpus.Add(f, "cut", start+finish[:len(finish)/2], high(7))
	corpus.Add(f, "an empty line", start+"\n"+finish, high(7))
	corpus.Add(f, "null", "null\n", "null")
	corpus.Add(f, "cut beside null", start+finish[:len(finish)/2], "null")
	checksummed, err := EncodeLine(Entry{What: EntryStart, Lease: aLease, Job: "j", Attempt: 1, Epoch: 7, Generation: 1})
	require.NoError(f, err)
	corpus.Add(f, "sealed", string(checksummed), string(seal.Add([]byte(high(7)))))
	corpus.Add(f, "the first line of an earlier build", finish+string(checksummed), high(7))
	corpus.Add(f, "a line of an earlier build behind a sealed one", string(checksummed)+finish, high(7))
	corpus.Add(f, "a wrong checksum", strings.Replace(string(checksummed), "start", "close", 1), high(7)+"\n00000000\n")
	corpus.Add(f, "a list", "[]\n", "[]")
	corpus.Add(f, "nothing", "", "")
	corpus.Add(f, "no high-water mark", start, "{}")
	corpus.Add(f, "unknown role", start, `{"Nobody":{"generation":1,"epoch":2}}`)
	corpus.Add(f, "negative", `{"what":"start","lease":"x","attempt":-1,"epoch":-7}`+"\n", `{"SchedulerLeader":{"epoch":-1}}`)
	corpus.Add(f, "zeros", string(make([]byte, 64)), string(make([]byte, 16)))
	f.Fuzz(func(t *testing.T, starts, marks string) {
		dir := t.TempDir()
		require.NoError(t, os.WriteFile(filepath.Join(dir, StartsFile), []byte(starts), 0o600))
		require.NoError(t, os.WriteFile(filepath.Join(dir, highWaterFile), []byte(marks), 0o600))
		j, err := Open(dir, 0)
		if err != nil {
			for name, want := range map[string]string{StartsFile: starts, highWaterFile: marks} {
				b, err := os.ReadFile(filepath.Join(dir, name))
				require.NoError(t, err)
				require.Equal(t, want, string(b), "a directory that is refused stays as it is")
			}
			return
		}
		open := j.open
		for lease := range open {
			require.True(t, j.HasStarted(lease))
		}
		_, _, err = j.Admit(fsm.SchedulerLeader, Watermark{Generation: 1, Epoch: 9})
		require.NoError(t, err)
		require.NoError(t, j.Close())
		again, err := Open(dir, 0)
		require.NoError(t, err, "what was accepted once is accepted again")
		require.Equal(t, open, again.open)
		require.Equal(t, j.high, again.high)
		require.NoError(t, again.Close())
	})
}

const aLease = "00000000-0000-0000-0000-00000000000a"
