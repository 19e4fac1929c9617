// This file orders a home to watch its volumes, and requests the interim backups that it asks for.

package plan

import (
	"github.com/oklog/ulid/v2"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// watchesChanges reports whether a host is to ask for interim backups, for want of a journal. They begin after the
// first backup, which shows that the repository exists. They pause while the backups are in doubt, because nothing may
// be deleted then.
func (p *Planner) watchesChanges(h model.Host) bool {
	if p.Home.Host != h.Name || p.Deleted || p.IsExternal() || p.Served == nil || p.logOn(h) != "" {
		return false
	}
	return p.Served.Revision.Service.AllowsInterims() && p.NewestBackup() != nil && p.LastBackup.Problem(p.Name) == ""
}

// requestInterim answers each of the home's requests for an interim backup once. It does not wait for a drill, which
// may take long, and only reads the repository.
func (p *commandPlanner) requestInterim() {
	due := p.Reports[p.Home.Host].InterimDue
	isNew := !due.IsZero() && !due.Equal(p.LastBackup.InterimAnswered)
	if !isNew || !p.TakesInterims() || !p.Serves() || p.usesRepository(model.BackupDrillTask) {
		return
	}
	p.LastBackup.InterimAnswered, p.commands.Backup = due, &p.LastBackup
	p.addForHome(model.BackupInterimTask)
}

// addForHome adds a task that the home has asked for. A recovered fleet first takes an ordinary backup instead, because
// only that shows that the fleet has a history.
func (p *commandPlanner) addForHome(task string) {
	if p.LastBackup.Generation != p.term.Generation {
		p.addBackup(record.CommandRequest{Extra: true})
		return
	}
	c := model.Command{ID: ulid.Make().String(), Task: task, DueAt: new(p.now()), State: model.CommandWaiting}
	p.commands.Added = append(p.commands.Added, record.Command{Command: c})
}

func (p *commandPlanner) recordInterim(result wire.BackupResult) {
	if result.Interim != nil && result.Repository == p.LastBackup.Repository {
		p.LastBackup.Interim, p.LastBackup.Interims = *result.Interim, result.Snapshots
		p.commands.Backup = &p.LastBackup
	}
}
