// This file validates the setting rollout.backup_first. It also finds the backups taken before a
// migration, so that a user who rolls back can undo the migration too.

package api

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// checkBackupFirst checks that the caller has permission to run each backup that it adds to rollout.backup_first.
func (a API) checkBackupFirst(ctx context.Context, next, stored model.Policy) error {
	for _, b := range next.Backups() {
		if !slices.Contains(stored.Backups(), b) && !access.CallerOf(ctx).MayOn(access.EnvDeploy, b.Environment) {
			return access.ErrDenied.Because("rollout.backup_first requires the permission %s for %s", access.EnvDeploy, b.Environment)
		}
	}
	return nil
}

// keepBackupOfDatabaseElsewhere writes the default of rollout.backup_first into next, if next merely omits a database
// elsewhere from uses. The application still reaches it by its URL, so an older file would end its protection.
func (a API) keepBackupOfDatabaseElsewhere(ctx context.Context, next *model.Settings, stored model.Settings) error {
	was, now := slices.Collect(maps.Values(stored.Uses)), slices.Collect(maps.Values(next.Uses))
	isNew := func(name string) bool { return !slices.Contains(was, name) }
	if next.Rollout.BackupFirst != nil || stored.Rollout.BackupFirst != nil || len(now) >= len(was) ||
		slices.ContainsFunc(now, isNew) {
		return nil
	}
	return a.Store.Batch(ctx, func(b *pgx.Batch) {
		query.Row(b, &next.Rollout.BackupFirst, omittedDatabaseSQL, next.Name, append([]string{}, now...))
	})
}

// omittedDatabaseSQL selects the default backups of $1 if they include a database elsewhere that is not among $2.
const omittedDatabaseSQL = `
SELECT (SELECT names FROM forge.environments e, LATERAL (SELECT ` + record.DefaultBackupsSQL + ` AS names) defaults
         WHERE e.name = $1 AND EXISTS (
           SELECT FROM forge.environments db WHERE names ? db.name AND db.settings ? 'external' AND db.name <> ALL ($2)))`

// missingBackupSources returns the environments in rollout.backup_first that do not exist. It leaves out those that the caller may not back up.
func (a API) missingBackupSources(ctx context.Context, policy model.Policy) (missing []string, err error) {
	var names []string
	for _, b := range policy.Backups() {
		if access.CallerOf(ctx).MayOn(access.EnvDeploy, b.Environment) {
			names = append(names, b.Environment)
		}
	}
	if names == nil {
		return nil, nil
	}
	err = a.Store.Batch(ctx, func(b *pgx.Batch) {
		query.Column(b, &missing, `SELECT unnest($1::text[]) EXCEPT SELECT name FROM forge.environments WHERE NOT deleted ORDER BY 1`, names)
	})
	return missing, err
}

// planBackups checks the backups that would be taken before a revision's migration. It returns a
// problem for each one that is impossible, and a note for each of the others.
func (a API) planBackups(ctx context.Context, p place, revision model.Revision) (problems, notes []string) {
	if len(revision.Service.Before) == 0 || p.Serves() && p.Live.Revision.ID == revision.ID {
		return nil, nil
	}
	for _, b := range p.BackupsFirst(p.EffectiveSettings().Rollout) {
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

// migratedBySQL is used for a rollback from rollout $1 to version $2. It selects the rollout that ran the migration for $1's
// version. That can be an earlier rollout, for example if $1 only changed settings. It selects nothing if $2 is also $1's version.
const migratedBySQL = `
SELECT d.id, d.progress->'backups' FROM forge.rollouts u JOIN forge.rollouts d ON (d.environment, d.version) = (u.environment, u.version)
 WHERE u.id = $1 AND u.version <> $2 AND d.state = 'live' AND d.progress ? 'backups' AND d.ordinal <= u.ordinal AND d.ordinal > coalesce((
         SELECT max(o.ordinal) FROM forge.rollouts o
          WHERE o.environment = u.environment AND o.state = 'live' AND o.version <> u.version AND o.ordinal < u.ordinal), 0)
 ORDER BY d.ordinal LIMIT 1`

// firstAttemptSQL finds the earliest failed rollout that ran its migration, and selects the backups that were taken
// before that migration. It considers only the rollouts between the previous successful deploy and the rollout $1.
const firstAttemptSQL = `
SELECT (SELECT d.progress->'backups' FROM forge.rollouts u JOIN forge.rollouts d ON d.environment = u.environment
         WHERE u.id = $1 AND d.progress->'backups'->0 ? 'at' AND d.ordinal < u.ordinal AND d.ordinal > coalesce((
                 SELECT max(o.ordinal) FROM forge.rollouts o
                  WHERE o.environment = u.environment AND (o.state, o.action) = ('live', 'deploy') AND o.ordinal < u.ordinal), 0)
         ORDER BY d.ordinal LIMIT 1)`

// addBackups adds to doc the backups that other rollouts took before a migration that concerns r. If r
// is a rollback, that is the migration of the rollout being undone.
func (a API) addBackups(ctx context.Context, doc *model.Rollout, r record.Rollout) error {
	if r.Restore != nil {
		return nil
	}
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
