// This file tests what a backup of SQLite leaves out, and that a restore does not choose an unsound snapshot.

package restic

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestPatternMatchesItsPathLiterally(t *testing.T) {
	for _, path := range []string{"volumes/a/db", `volumes/a/[b]*?\c`, "volumes/$HOME\n\xff é"} {
		pattern := literalPattern(path)
		require.NotRegexp(t, `[$\n]`, pattern)
		for name, want := range map[string]bool{path: true, path + "2": false, "volumes/a/b": false} {
			matches, err := filepath.Match(pattern, name)
			require.NoError(t, err)
			require.Equal(t, want, matches, name)
		}
	}
}

func TestRestoreMustNameAnUnsoundSnapshot(t *testing.T) {
	sound := Snapshot{ID: "aaaaaaaa", Time: time.Unix(1, 0), Origin: Origin{Fleet: "f", Generation: 1, Number: 1}}
	unsound := Snapshot{ID: "bbbbbbbb", Time: time.Unix(2, 0), Origin: Origin{Fleet: "f", Generation: 1, Number: 2}}
	unsound.readTags([]string{unsoundTag})
	for _, restored := range []bool{false, true} {
		e := Expectation{Origin: sound.Origin, Last: sound.ID, Recorded: sound.Origin, Restored: restored}
		_, err := Listing{Complete: []Snapshot{sound, unsound}}.Choose(e)
		require.ErrorContains(t, err, "the last sound one is aaaaaaaa")
	}
}
