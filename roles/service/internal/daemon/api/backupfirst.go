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

// completeBackupFirst preserves the stored rollout.backup_first if the client may be too old to know that
// setting, as the 0.9.0 CLI is. To add an entry, the caller needs permission to run that backup task.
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
		if obstacle := a.backupObstacle(ctx, b); obstacle != "" {
			problems = append(problems, fmt.Sprintf("rollout.backup_first: %s cannot be backed up: %s", b.Environment, obstacle))
		} else {
			notes = append(notes, b.Environment+" is backed up before the migration")
		}
	}
	return problems, notes
}

// backupObstacle returns why a backup could not be taken now, or "".
func (a API) backupObstacle(ctx context.Context, b model.MigrationBackup) string {
	source, err := a.find(ctx, b.Environment)
	if err != nil {
		return err.Error()
	}
	if obstacle := record.BackupObstacle(source.Environment, b); obstacle != "" {
		return obstacle
	}
	if present, _ := source.Place(source.Environment, source.Live.Selector); len(present) == 0 {
		return "none of its hosts is present"
	}
	return ""
}

// migratedBySQL selects the rollout that ran the migration for the version of rollout $1. Later rollouts of that version, such as one with new
// settings, had nothing left to migrate. It selects nothing if the rollback's target version, $2, is that same version.
const migratedBySQL = `
SELECT d.id, d.progress->'backups' FROM forge.rollouts u JOIN forge.rollouts d ON (d.environment, d.version) = (u.environment, u.version)
 WHERE u.id = $1 AND u.version <> $2 AND d.state = 'live' AND d.progress ? 'backups' AND d.ordinal <= u.ordinal AND d.ordinal > coalesce((
         SELECT max(o.ordinal) FROM forge.rollouts o
          WHERE o.environment = u.environment AND o.state = 'live' AND o.version <> u.version AND o.ordinal < u.ordinal), 0)
 ORDER BY d.ordinal LIMIT 1`

// firstAttemptSQL selects the backups of the first rollout that ran its migration and then failed.
// It searches between the rollout $1 and the last deployment that went live before $1.
const firstAttemptSQL = `
SELECT (SELECT d.progress->'backups' FROM forge.rollouts u JOIN forge.rollouts d ON d.environment = u.environment
         WHERE u.id = $1 AND d.progress->'backups'->0 ? 'at' AND d.ordinal < u.ordinal AND d.ordinal > coalesce((
                 SELECT max(o.ordinal) FROM forge.rollouts o
                  WHERE o.environment = u.environment AND (o.state, o.action) = ('live', 'deploy') AND o.ordinal < u.ordinal), 0)
         ORDER BY d.ordinal LIMIT 1)`

// addBackups adds the relevant pre-migration backups to a rollout's API document, if other rollouts took them.
func (a API) addBackups(ctx context.Context, doc *model.Rollout, r record.Rollout) error {
	migratedBy := r.ID
	if r.Undoes != "" {
		var found []struct {
			ID      string
			Backups []model.MigrationBackup
		}
		err := a.Store.Batch(ctx, func(b *pgx.Batch) { query.Structs(b, &found, migratedBySQL, r.Undoes, r.Revision.Version) })
		if err != nil || len(found) == 0 {
			return err
		}
		migratedBy, doc.Backups = found[0].ID, found[0].Backups
	}
	if doc.Backups == nil {
		return nil
	}
	return a.Store.Batch(ctx, func(b *pgx.Batch) { query.Row(b, &doc.EarlierBackups, firstAttemptSQL, migratedBy) })
}
