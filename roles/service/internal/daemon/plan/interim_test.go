// This file tests where interim backups are taken, and which work delays one.

package plan

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestInterimBackupWaitsForAnotherBackupButNotForADrill(t *testing.T) {
	for task, waits := range map[string]bool{
		model.BackupTask: true, model.BackupCheckTask: true, model.BackupDrillTask: false,
	} {
		p := &commandPlanner{Planner: newDrillYear("0 3 * * *").Planner}
		p.Home.Host, p.LastBackup.Generation = "web1", p.term.Generation
		p.Orders["web1"] = record.Order{Wanted: record.Wanted{Interims: true}}
		report := p.Reports["web1"]
		report.InterimDue = noon
		p.Reports["web1"] = report
		p.Commands = []record.Command{{Command: model.Command{Task: task, State: model.CommandRunning}}}

		p.requestInterim()
		isInterim := func(c record.Command) bool { return c.Task == model.BackupInterimTask }
		require.Equal(t, !waits, slices.ContainsFunc(p.commands.Added, isInterim), task)
	}
}

func TestJournalReplacesInterimBackupsWhereAllCanHaveOne(t *testing.T) {
	const bucket = "s3:https://s3.example.org/backups/shop"
	able := model.Host{Name: "web1", Capabilities: []string{string(wire.Journal)}}
	for name, c := range map[string]struct {
		change           func(*Planner, *model.Host)
		journal, interim bool
	}{
		"a bucket":        {func(*Planner, *model.Host) {}, true, false},
		"another kind":    {func(p *Planner, _ *model.Host) { p.Settings.Backup.Repository = "rest:x" }, false, true},
		"an older keeper": {func(_ *Planner, h *model.Host) { h.Capabilities = nil }, false, true},
		"an older fleet":  {func(p *Planner, _ *model.Host) { p.term.Feature = fsm.Feature13 }, false, true},
		"turned off": {
			func(p *Planner, _ *model.Host) { p.Served.Revision.Service.Backup.Continuous = new(false) }, false, false,
		},
	} {
		p, h := newDrillYear("0 3 * * *").Planner, able
		p.Home.Host, p.term.Feature, p.Settings.Backup.Repository = h.Name, fsm.Feature14, bucket
		p.Served.Revision.Service = model.Service{Volumes: map[string]string{"uploads": "uploads"}}
		c.change(p, &h)
		p.LastBackup = record.LastBackup{Repository: p.Settings.Backup.Repository, Taken: model.Snapshot{ID: "1"}}
		require.Equal(t, c.journal, p.logOn(h) != "", name)
		require.Equal(t, c.interim, p.watchesChanges(h), name)
	}
}
