// This file checks the setting rollout.backup_first, and finds the backups with which a rollback's caller can undo a migration.

package api

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

const storedBackupFirstSQL = `SELECT (SELECT settings->'rollout'->'backup_first' FROM forge.environments WHERE name = $1 AND NOT deleted)`

// completeBackupFirst keeps the stored setting if the caller may not know it, as the CLI of 0.9.0 does not. For each new entry
// it requires the permission with which the caller could run that task.
func (a API) completeBackupFirst(ctx context.Context, settings *model.Settings, replace bool) error {
	backups := settings.Rollout.Backups()
	if err := cluster.RequireFeature(a.View().View, fsm.Feature10, "rollout.backup_first"); err != nil && backups != nil {
		return err
	}
	var stored model.Policy
	err := a.Store.Batch(ctx, func(b *pgx.Batch) { query.Row(b, &stored.BackupFirst, storedBackupFirstSQL, settings.Name) })
	if err != nil {
		return err
	}
	if backups == nil && !replace {
		settings.Rollout.BackupFirst = stored.BackupFirst
	}
	for _, b := range backups {
		if !slices.Contains(stored.Backups(), b) && !access.CallerOf(ctx).MayOn(access.EnvDeploy, b.Environment) {
			return access.ErrDenied.Because("rollout.backup_first requires the permission %s for %s", access.EnvDeploy, b.Environment)
		}
	}
	return nil
}

// planBackups returns what a plan says about the backups that precede a revision's migration.
func (a API) planBackups(ctx context.Context, p place, revision model.Revision) (problems, notes []string) {
	if len(revision.Service.Before) == 0 || p.Serves() && p.Live.Revision.ID == revision.ID {
		return nil, nil
	}
	for _, b := range p.BackupsFirst(p.Settings.Rollout) {
		source, _ := a.find(ctx, b.Environment) // After an error it has no environment, which is an obstacle.
		if obstacle := record.BackupObstacle(source.Environment, b); obstacle != "" {
			problems = append(problems, fmt.Sprintf("rollout.backup_first: %s cannot be backed up: %s", b.Environment, obstacle))
		} else {
			notes = append(notes, b.Environment+" is backed up before the migration")
		}
	}
	return problems, notes
}

// undoneBackupsSQL selects the backups from before the version that the rollout $1 has served. Later rollouts of that version,
// such as one with new settings, found its migration done. A rollback to the same version, $2, undoes no migration.
const undoneBackupsSQL = `
SELECT coalesce((
  SELECT d.progress->'backups' FROM forge.rollouts u JOIN forge.rollouts d ON (d.environment, d.version) = (u.environment, u.version)
   WHERE u.id = $1 AND u.version <> $2 AND d.state = 'live' AND d.progress ? 'backups' AND d.ordinal <= u.ordinal AND d.ordinal > coalesce((
           SELECT max(o.ordinal) FROM forge.rollouts o
            WHERE o.environment = u.environment AND o.state = 'live' AND o.version <> u.version AND o.ordinal < u.ordinal), 0)
   ORDER BY d.ordinal LIMIT 1), 'null')`

// undoneBackups returns the backups that precede the migration of the version which a rollback leaves.
func (a API) undoneBackups(ctx context.Context, rollback record.Rollout) (backups []model.MigrationBackup, err error) {
	err = a.Store.Batch(ctx, func(b *pgx.Batch) {
		query.Row(b, &backups, undoneBackupsSQL, rollback.Undoes, rollback.Revision.Version)
	})
	return backups, err
}
