// This file tests which work delays an interim backup.

package plan

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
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
