// This file defines the backups that a rollout takes before its migration.

package model

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// MigrationBackup is a backup that a rollout takes ahead of its `before` command.
type MigrationBackup struct {
	Environment string `json:"environment"` // the environment whose data is backed up
	Task        string `json:"task"`        // the task that takes the backup: BackupTask, or a task that the environment's service defines
	Version     string `json:"version"`     // the version whose migration runs after this backup
	Command     string `json:"command"`     // the id of the command that executes Task
	// At is when the backup was requested. The backup contains everything written before that time. At is zero until the backup has succeeded.
	At       time.Time `json:"at,omitzero"`
	Snapshot string    `json:"snapshot,omitempty"` // the backup that was taken; set only for BackupTask
}

// maxBackupsFirst limits the entries of Policy.BackupFirst.
const maxBackupsFirst = 8

// Backups parses the entries of p.BackupFirst, which have the form ENVIRONMENT or ENVIRONMENT:TASK.
func (p Policy) Backups() (backups []MigrationBackup) {
	if p.BackupFirst == nil {
		return nil
	}
	for _, entry := range *p.BackupFirst {
		environment, task, named := strings.Cut(entry, ":")
		if !named {
			task = BackupTask
		}
		backups = append(backups, MigrationBackup{Environment: environment, Task: task})
	}
	return backups
}

func (p Policy) checkBackupFirst() error {
	backups := p.Backups()
	if len(backups) > maxBackupsFirst {
		return fmt.Errorf("backup_first: name 1 to %d environments, like [db/production], or write none",
			maxBackupsFirst)
	}
	for i, b := range backups {
		switch entry := (*p.BackupFirst)[i]; {
		case !environmentName.MatchString(b.Environment) || b.Task != BackupTask && !processName.MatchString(b.Task):
			return fmt.Errorf("backup_first: %.140q is neither an environment like db/production, nor a task like shop/production:dump", entry)
		case slices.Contains(backups[:i], b):
			return fmt.Errorf("backup_first: %s is listed twice", entry)
		}
	}
	return nil
}
