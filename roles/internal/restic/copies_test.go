// This file tests what a backup of SQLite leaves out, and that a restore does not choose an unsound snapshot.

package restic

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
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
	sound := Snapshot{ID: "aaaaaaaa", Time: time.Unix(1, 0), Origin: restorepoint.Origin{Fleet: "f", Generation: 1, Number: 1}}
	unsound := Snapshot{ID: "bbbbbbbb", Time: time.Unix(2, 0), Origin: restorepoint.Origin{Fleet: "f", Generation: 1, Number: 2}}
	unsound.readTags([]string{unsoundTag})
	for _, restored := range []bool{false, true} {
		e := restorepoint.Expectation{Origin: sound.Origin, Last: sound.ID, Recorded: sound.Origin, Restored: restored}
		_, err := Listing{Complete: []Snapshot{sound, unsound}}.lastBackup(e)
		require.ErrorContains(t, err, "the last sound one is aaaaaaaa")
	}
}

func exclusionsOf(t *testing.T, databases, sidecarNames []string) []string {
	copies := t.TempDir()
	for _, path := range databases {
		require.NoError(t, os.MkdirAll(filepath.Join(copies, filepath.Dir(path)), 0o700))
		require.NoError(t, os.WriteFile(filepath.Join(copies, path), nil, 0o600))
	}
	text, err := Exclusions(copies, sidecarNames)
	require.NoError(t, err)
	return strings.Split(strings.TrimSpace(string(text)), "\n")
}

func TestSimilarDatabasesShareTheirExclusions(t *testing.T) {
	var databases []string
	for n := range 100 {
		databases = append(databases, fmt.Sprintf("volumes/a/tenant%d.db", n), fmt.Sprintf("volumes/a/%d/main", n))
	}
	patterns := exclusionsOf(t, databases, []string{"volumes/a/tenant1.db-wal", "volumes/a/travel-journal"})
	require.ElementsMatch(t, []string{
		"volumes/a/tenant*.db-wal", "volumes/a/tenant*.db-shm", "volumes/a/tenant*.db-journal",
		"volumes/a/*/main-wal", "volumes/a/*/main-shm", "volumes/a/*/main-journal",
	}, patterns)
}

func TestExclusionsLeaveOutEverySidecarAndNothingElse(t *testing.T) {
	word := rapid.StringOfN(rapid.SampledFrom([]rune("abé*[")), 1, 4, -1)
	path := rapid.Custom(func(t *rapid.T) string {
		dir := rapid.SampledFrom([]string{"", "x/", "y/", "x/v/"}).Draw(t, "folder")
		return "v/" + dir + "t" + word.Draw(t, "name") + rapid.SampledFrom([]string{"", ".db", ".db"}).Draw(t, "end")
	})
	rapid.Check(t, func(r *rapid.T) {
		paths := rapid.SliceOfNDistinct(path, 30, 60, rapid.ID).Draw(r, "paths")
		split := len(paths) - rapid.IntRange(0, 3).Draw(r, "strangers")
		var names []string
		for _, path := range paths {
			names = append(names, path+rapid.SampledFrom(Sidecars()).Draw(r, "suffix"))
		}
		patterns := exclusionsOf(t, paths[:split], names)
		for i, name := range names {
			isLeftOut := slices.ContainsFunc(patterns, func(pattern string) bool {
				matches, err := filepath.Match(pattern, name)
				require.NoError(r, err)
				return matches
			})
			require.Equal(r, i < split, isLeftOut, "%s with %q", name, patterns)
		}
	})
}
