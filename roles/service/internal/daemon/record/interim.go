// This file reads what the database records about interim backups.

package record

import "github.com/forgeyard/forgeyard/roles/service/model"

// InterimDueSQL is a condition on forge.environments that holds while the home waits for an interim backup.
const InterimDueSQL = `(name, home->>'host') IN (
  SELECT environment, host FROM forge.host_reports WHERE report ? 'interim_due')`

// TakesInterims reports whether the home has been ordered to ask for interim backups.
func (e *Environment) TakesInterims() bool {
	return e.Settings.Backup != nil && e.Orders[e.Home.Host].Wanted.Interims
}

// NewestInterim returns the last interim snapshot if it has followed the last backup, or else nil.
func (e *Environment) NewestInterim() *model.Snapshot {
	if last := e.NewestBackup(); last != nil && e.LastBackup.Interim.Time.After(last.Time) {
		return &e.LastBackup.Interim
	}
	return nil
}
