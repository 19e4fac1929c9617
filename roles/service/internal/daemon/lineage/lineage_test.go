// This file tests what an undo takes back after short histories, and when restored data does not fit.

package lineage

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

const application, database = "shop/production", "db/production"

// tell builds a history from words of the form EVENT:NAME. The snapshot before a version's first migration has the version's name.
func tell(story string, marked bool) History {
	h := History{Settings: model.Settings{Name: application, Uses: map[string]string{"db": database}}}
	h.Listings = []Listing{{Data: database, Complete: true, IsDatabase: true}}
	snapshots := map[string]model.Snapshot{}
	for i, word := range strings.Fields(story) {
		event, name, _ := strings.Cut(word, ":")
		now := time.Unix(int64(100*i+100), 0)
		backUp := func() (id string) {
			for id = name; snapshots[id].ID != ""; {
				id += "'"
			}
			s := model.Snapshot{ID: id, Time: now}
			if marked {
				s.Migrations = "other/production:zz:x " + h.Mark(database)
			}
			snapshots[id] = s
			h.Listings[0].Snapshots = slices.Insert(h.Listings[0].Snapshots, 0, s)
			return id
		}
		event, dies := strings.CutSuffix(event, "-dying")
		r := Run{ID: fmt.Sprintf("%02d", i), Version: name, Live: event != "break" && event != "revert", FailedWatch: dies, HasBefore: event != "plain"}
		r.Code = strings.TrimSuffix(name, "+") // The version b+ has the image of b.
		switch event {
		case "backup":
			backUp()
			continue
		case "restore":
			h.Restores = append(h.Restores, Restore{Data: database, From: database, At: now, Snapshot: snapshots[name]})
			continue
		case "forget": // The fleet's database is restored from before this version.
			h.Runs = slices.DeleteFunc(h.Runs, func(r Run) bool { return r.Version == name })
			continue
		case "ship", "break", "revert", "other", "bare": // other is a second application; bare has no backup.
			if event != "bare" {
				r.Backups = []model.MigrationBackup{{Environment: database, Snapshot: backUp(), At: now}}
			}
			if event == "other" {
				r.Live, r.Shared = false, []string{database}
			}
			r.Phases = []model.PhaseStart{{Phase: model.Before, At: now.Add(time.Second)}, {Phase: model.Canary, At: now.Add(2 * time.Second)}}
		}
		if event == "break" {
			r.Phases = r.Phases[:1]
		}
		h.Runs = append(h.Runs, r)
	}
	return h
}

func TestUndoTakesTheSnapshotBeforeTheRightMigration(t *testing.T) {
	for _, c := range []struct{ story, to, want string }{
		{"ship:a ship:b ship:c", "", "b on c"},
		{"ship:a ship:b revert:c", "", "b on c"},
		{"ship:a ship:b break:c break:c", "", "b on c"},
		{"ship:a ship:b ship:c ship:c run:c", "", "b on c"},
		{"ship:a ship:b break:c ship:b", "", "b on c"},
		{"ship:a ship:b break:c run:a", "", "b on c"},
		{"ship:a ship:b ship:c ship:b", "", "b on c"},
		{"ship:a plain:b ship:c plain:d", "", "b on c"},
		{"ship:a break:b ship:c", "", "a on c, keeping [b]"},
		{"ship:a break:b ship:c run:a", "a", "a on b"},
		{"plain:a plain:b ship:c ship:d", "a", "a on c"},
		{"ship:a ship:b ship:c restore:c run:b", "", "done"},
		{"ship:a ship:b ship:c restore:c run:b", "a", "a on b"},
		{"ship:a ship:b restore:b run:a ship:c", "a", "a on c"},
		{"ship:a ship:b restore:b run:a ship:b", "", "a on b'"},
		{"ship:a ship:b backup:saved restore:b run:a restore:saved", "", "a on b"},
		{"ship:a ship:b restore:b run:a ship:c", "b", "refused"},
		{"ship:a ship:b restore:b ship:c run:b ship:d", "", "a on d, keeping [c]"},
		{"ship:a restore:a ship:b run:a ship:c run:a", "", "a on c, keeping [b]"},
		{"ship:a restore:a ship:b run:a ship:c run:a", "b", "b on c"},
		{"ship:a ship:b restore:b", "", "refused"},
		{"ship:a ship:b restore:unrecorded", "a", "refused"},
		{"ship:a ship:b", "typo", "refused"},
		{"ship:a ship:b ship:b+", "", "a on b"},
		{"ship:a ship:a+ ship:b", "", "a+ on b"},
		{"ship:a break:b break:b+", "", "a on b"},
		{"ship:a ship:b ship:b+", "b", "refused"},
		{"ship:a ship:a+", "", "refused"},
		{"ship:a other:b ship:b", "", "a on b"},
		{"ship:a other:b plain:b", "", "a on b"},
		{"ship:a ship:b other:b", "", "a on b"},
		{"ship:a other:b ship:b restore:b'", "", "a on b"},
		{"ship:a other:b ship:b restore:b run:a", "", "done"},
		{"ship:a backup:s bare:b backup:t", "", "a on s"},
		{"ship:a backup:s restore:a ship:a bare:b", "", "a on a'"},
		{"bare:a bare:b backup:s", "", "refused"},
		{"ship:a", "", "refused"},
		{"plain:a plain:b", "", "refused"},
	} {
		for _, marked := range []bool{true, false} {
			plan, got := tell(c.story, marked).PlanUndo(c.to), "done"
			switch {
			case plan.Obstacle != "":
				got = "refused"
			case !plan.Done:
				got = strings.TrimSuffix(fmt.Sprintf("%s on %s, keeping %v", plan.Version, plan.Backups[0].Snapshot, plan.Remains), ", keeping []")
			}
			require.Equal(t, c.want, got, "%s, to %q, marked: %t", c.story, c.to, marked)
		}
	}
}

func TestAdvisedUndoKeepsItsSnapshotAfterLaterMigrations(t *testing.T) {
	for _, story := range []string{"ship:a ship:b break:c", "ship:a ship:b revert:c", "ship:a ship:b ship:c run:b", "ship:a plain:b break:c break:c"} {
		advised := tell(story, true).AdviseUndo("b")
		require.Equal(t, "c", advised.Backups[0].Snapshot, story)
		for _, since := range []string{"", " ship:fix", " break:d ship:fix plain:e"} {
			require.Equal(t, advised.Backups, tell(story+since, true).PlanUndo(advised.To).Backups, story+since)
		}
	}
}

func TestAdvisedUndoTakesBackNoMoreThanTheNewestMigration(t *testing.T) {
	h := tell("ship:a break:b break:c", true)
	require.Equal(t, h.PlanUndo(""), h.AdviseUndo("a"))
}

func TestUndoRefusesToRestoreADatabaseThatTheApplicationHasLeft(t *testing.T) {
	h := tell("ship:a ship:b", true)
	h.Settings.Uses = nil
	require.Contains(t, h.PlanUndo("").Obstacle, database+", which is no longer under uses")
}

func TestUndoRunsTheMigrationThatTheEarlierDataLacks(t *testing.T) {
	for _, story := range []string{
		"ship:a restore:a ship:b", "ship:a restore:a ship:b run:a", "ship:a restore:a break:b", "ship:a bare:b",
	} {
		plan := tell(story, true).PlanUndo("")
		require.Empty(t, plan.Obstacle, story)
		require.Equal(t, "a", plan.Version, story)
		require.True(t, plan.Migrates, story)
	}
	require.False(t, tell("ship:a backup:s bare:b", true).PlanUndo("").Migrates)
}

func TestUndoMigratesForNoVersionThatHasFailedOrWasUndone(t *testing.T) {
	undone := tell("ship:a restore:a ship:b", true)
	undone.Undone = []string{"a"}
	for _, h := range []History{undone, tell("ship-dying:a restore:a ship:b", true)} {
		require.NotEmpty(t, h.PlanUndo("").Obstacle)
		require.NotContains(t, h.PlanUndo("").Advice, "env deploy")
	}
}

func TestUndoReplacesASnapshotThatIsGoneByAnEarlierOne(t *testing.T) {
	h := tell("ship:a backup:s ship:b", true)
	h.Listings[0].Snapshots = h.Listings[0].Snapshots[1:]
	require.Equal(t, "s", h.PlanUndo("").Backups[0].Snapshot)
}

func TestPlanForSQLiteSaysThatNewerFilesStay(t *testing.T) {
	plan := tell("ship:a ship:b", true).PlanUndo("")
	plan.SQLite = []string{database}
	require.Regexp(t, "^sets the SQLite databases .* keeps the files that were added since$", plan.Effects()[1])
}

func TestRestoreStartsAnOlderVersionOnlyIfTheDataLacksAMigration(t *testing.T) {
	for story, want := range map[string]string{
		"ship:a ship:b restore:b":                    "a",
		"ship:a other:b plain:b restore:b":           "a",
		"ship:a ship:b backup:s restore:s":           "",
		"ship:a ship:b backup:s run:a restore:s":     "",
		"ship:a ship-dying:b run:a ship:c restore:c": "",
	} {
		version, mayStay := tell(story, true).AfterRestore(time.Time{})
		require.Equal(t, want, version, story)
		require.True(t, mayStay, story)
	}
}

func TestRestoreOfAQueueChangesNoVersion(t *testing.T) {
	h := tell("ship:a ship:b restore:b", true)
	h.Listings[0].IsDatabase = false
	version, _ := h.AfterRestore(time.Time{})
	require.Empty(t, version)
}

func TestRestoredDataIsComparedWithTheLiveVersion(t *testing.T) {
	for story, want := range map[string]*model.Mismatch{
		"ship:a ship:b backup:s restore:s":                  nil,
		"ship:a ship:b restore:b ship:b":                    nil,
		"ship:a ship:b restore:unrecorded":                  nil,
		"ship:a ship:b restore:b":                           {Data: database, Version: "b", Behind: true, Migration: "a", Fits: "a"},
		"ship:a break:b backup:s ship:b restore:s":          {Data: database, Version: "b", Behind: true, Migration: "b"},
		"ship:a ship:b restore:b backup:s restore:s":        {Data: database, Version: "b", Behind: true, Migration: "a", Fits: "a", TakenBack: true},
		"ship:a ship:b restore:b backup:s ship:b restore:s": {Data: database, Version: "b", Behind: true, Migration: "a", Fits: "a"},
		"ship:a ship:b backup:s run:a restore:s":            {Data: database, Version: "a", Migration: "b", Fits: "b"},
		"ship:a ship-dying:b run:a ship:c restore:c":        {Data: database, Version: "c", Behind: true, Migration: "b", Fits: "b", FailedWatch: true},
		"ship:a plain-dying:b ship:c restore:c":             {Data: database, Version: "c", Behind: true, Migration: "a", Fits: "a"},
		"ship:a ship-dying:b ship:b ship:c restore:c":       {Data: database, Version: "c", Behind: true, Migration: "b", Fits: "b"},
	} {
		require.Equal(t, want, tell(story, true).Mismatch(), story)
	}
}

func TestDataIsNewerThanARecoveredFleetUntilItsVersionIsShippedAgain(t *testing.T) {
	const story = "ship:a ship:b backup:s forget:b restore:s"
	h := tell(story, true)
	want := &model.Mismatch{Data: database, Version: "a", Migration: "b", NewerSince: h.Restores[0].At}
	require.Equal(t, want, h.Mismatch())
	require.Nil(t, tell(story+" ship:b", true).Mismatch())
}

func TestDataWithTheMigrationOfAFailedVersionNeedsAFix(t *testing.T) {
	_, ways := tell("ship:a ship-dying:b run:a backup:s restore:s", true).Mismatch().Explain(application)
	require.Equal(t, []string{"ship a fix of b, or restore an older snapshot; see: forgeyard env backup " + database + " --list"}, ways)
}

func TestCopyReadsTheMarkOfItsOriginal(t *testing.T) {
	h := tell("run:b", true)
	h.Settings = model.Settings{Name: "shop/staging", CopyOf: application, Uses: map[string]string{"db": "db/staging"}}
	for story, behind := range map[string]bool{"ship:a": true, "ship:a ship:b": false} {
		h.Restores = []Restore{{Data: "db/staging", From: database, Snapshot: model.Snapshot{Migrations: tell(story, true).Mark(database)}}}
		require.Equal(t, behind, h.Mismatch() != nil, story)
	}
}

func TestUndoTakesBackEveryVersionWithTheSameCode(t *testing.T) {
	require.Equal(t, []string{"b", "b+"}, tell("ship:a ship:b ship:b+", true).PlanUndo("").Undoes)
	require.Nil(t, tell("ship:a backup:s ship:a+ restore:s", true).Mismatch())
}

func TestNoAdviceRunsAMigrationThatAnotherEnvironmentHasUndone(t *testing.T) {
	h := tell("ship:a ship:b restore:b", true)
	h.Undone = []string{"b"}
	_, ways := h.Mismatch().Explain(application)
	require.Len(t, ways, 1)
	require.Contains(t, ways[0], "forgeyard env rollback "+application+" --to a")
	require.Equal(t, ways[0], h.PlanUndo("").Advice)
	require.True(t, h.HasLost("b"))
	require.False(t, h.HasLost("a"))
}
