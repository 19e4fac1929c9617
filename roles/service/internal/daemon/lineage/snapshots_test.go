// This file tests the undo of an application that uses a second database.

package lineage

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestUndoLeavesNoMigrationInASecondDatabase(t *testing.T) {
	const second = "second/production"
	for _, c := range []struct {
		name string
		// runs has a letter for each of the versions a, b and c: it did not use the second database (-), used it
		// without a backup (u), or backed it up first (b).
		runs, to, want string
		change         func(*History)
	}{
		{name: "it was backed up", runs: "bbb", want: "c second-c"},
		{name: "it has no backup", runs: "uuu", want: "refused"},
		{name: "its backup began later", runs: "uub", to: "a", want: "refused"},
		{name: "its backup precedes what is undone", runs: "uub", want: "c second-c"},
		{name: "only a later migration has used it", runs: "--b", to: "a", want: "b second-c"},
		{name: "a later migration has used it without a backup", runs: "--u", to: "a", want: "refused"},
		{name: "no migration has used it", runs: "---", want: "c"},
		{name: "backup_first leaves it out", runs: "uuu", want: "c", change: func(h *History) { h.Presumed = nil }},
		{name: "backup_first names it too late", runs: "uuu", want: "refused", change: func(h *History) {
			h.Presumed, h.Settings.Rollout.BackupFirst = nil, &[]string{database, second}
		}},
		{name: "its snapshot is gone", runs: "--b", to: "a", want: "refused", change: func(h *History) {
			h.Listings = append(h.Listings, Listing{Data: second, Complete: true})
		}},
		{name: "the team has restored it", runs: "uuu", want: "c", change: func(h *History) {
			earlier := model.Snapshot{ID: "earlier", Time: h.Runs[2].Backups[0].At}
			h.Restores = []Restore{{Data: second, From: second, At: earlier.Time.AddDate(0, 0, 1), Snapshot: earlier}}
		}},
	} {
		h := tell("ship:a ship:b ship:c", true)
		h.Settings.Uses["second"], h.Presumed = second, []string{database, second}
		for i, letter := range c.runs {
			r := &h.Runs[i]
			if letter != '-' {
				r.Uses = []string{database, second}
			}
			if letter == 'b' {
				backup := model.MigrationBackup{Environment: second, Snapshot: "second-" + r.Version}
				r.Backups = append(r.Backups, backup)
			}
		}
		if c.change != nil {
			c.change(&h)
		}
		plan := h.PlanUndo(c.to)
		if c.want == "refused" {
			require.Contains(t, plan.Obstacle, second, c.name)
			require.Contains(t, plan.Advice, "backup_first: ["+database+"]", c.name)
			continue
		}
		var snapshots []string
		for _, b := range plan.Backups {
			snapshots = append(snapshots, b.Snapshot)
		}
		require.Empty(t, plan.Obstacle, c.name)
		require.Equal(t, c.want, strings.Join(snapshots, " "), c.name)
	}
}
