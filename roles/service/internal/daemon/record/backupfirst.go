// This file reads what a rollout needs to know about the backups that precede its migration.

package record

import (
	"fmt"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// IsDatabaseSQL is the condition that the rollout `served` runs a database, which a migration may change: a tcp service
// with volumes, other than Redis. A Redis with its own dump command is recognized by its password's name.
const IsDatabaseSQL = `(served.revision @> '{"service": {"protocol": "tcp", "volumes": {}}}'
  AND NOT served.revision @> '{"service": {"backup": {"kind": "redis"}}}'
  AND NOT served.revision @> '{"service": {"secrets": ["REDISCLI_AUTH"]}}')`

// UsedDatabasesSQL selects the name and the settings of each database that the environment e uses. A stopped one
// counts, because it may start before the migration does.
const UsedDatabasesSQL = `
  SELECT db.name, db.settings FROM jsonb_path_query(e.settings, '$.uses.*', '{}', true) used
    JOIN forge.environments db ON db.name = used #>> '{}' AND NOT db.deleted
    JOIN forge.rollouts live ON live.id = db.live AND live.ordinal > db.since
    JOIN forge.rollouts served
      ON served.id = CASE live.action WHEN 'stop' THEN forge.last_served(db.name) ELSE live.id END
   WHERE db.settings ? 'external' OR ` + IsDatabaseSQL

// DefaultBackupsSQL is the default of rollout.backup_first for the environment e, as a JSON array: each used database
// that has a backup, and e itself if its last backup has copied SQLite databases.
const DefaultBackupsSQL = `(SELECT coalesce(jsonb_agg(name ORDER BY name), '[]') FROM (
  SELECT name FROM (` + UsedDatabasesSQL + `) databases WHERE settings ? 'backup'
  UNION
  SELECT e.name WHERE e.last_backup ? 'sqlite' AND e.last_backup->'repository' = e.settings->'backup'->'repository'
) found)`

// EffectiveSettings returns the settings with the default of rollout.backup_first filled in.
func (e *Environment) EffectiveSettings() model.Settings {
	s := e.Settings
	if s.Rollout.BackupFirst == nil && len(e.DefaultBackups) > 0 {
		s.Rollout.BackupFirst = new(e.DefaultBackups)
	}
	return s
}

// UnusedBackup returns the first of the backed-up environments that the settings do not use, or "".
func UnusedBackup(s model.Settings, backups []model.MigrationBackup) string {
	used := slices.Collect(maps.Values(s.Uses))
	for _, b := range backups {
		if b.Task == model.BackupTask && b.Environment != s.Name && !slices.Contains(used, b.Environment) {
			return b.Environment
		}
	}
	return ""
}

// rolloutPolicy returns the policy of a new deployment. If backup_first names an environment that is not used, it may
// have been copied from another file, so the default backups are taken too.
func (e *Environment) rolloutPolicy() model.Policy {
	policy := e.EffectiveSettings().Rollout
	if UnusedBackup(e.Settings, policy.Backups()) != "" {
		entries := slices.Clone(*policy.BackupFirst)
		for _, name := range e.DefaultBackups {
			if !slices.Contains(entries, name) {
				entries = append(entries, name)
			}
		}
		policy.BackupFirst = &entries
	}
	return policy
}

// BackupSource is the state of one backup that a rollout waits for.
type BackupSource struct {
	Environment *Environment // the environment to back up; nil if it does not exist or cannot be read
	Run         *Command     // the backup command; nil until it has been requested
}

// RequestBackupSQL requests a run of a backup task. It inserts nothing if another run of that task has
// started meanwhile. In that case the coordinator retries later.
const RequestBackupSQL = `
INSERT INTO forge.commands (id, environment, task, request, requested_by) VALUES ($1, $2, $3, $4, $5) ON CONFLICT DO NOTHING`

// readBackupSources loads the state of the backups that rollouts wait for. It runs no query unless a rollout is in its backup phase.
func (s *Snapshot) readBackupSources(batch func(func(*pgx.Batch)) error) error {
	s.BackupSources = map[string]BackupSource{}
	for _, e := range s.Environments {
		if e.Running == nil || e.Running.Progress.Phase != model.BackUp {
			continue
		}
		for _, backup := range e.Running.Progress.Backups {
			var source BackupSource
			// Read the backup task's state before the environment. If the task has succeeded, the environment's
			// row is then sure to list the new snapshot.
			err := batch(func(b *pgx.Batch) {
				query.Row(b, &source.Run, `SELECT (SELECT `+CommandJSON+` FROM forge.commands c WHERE id = $1)`, backup.Command)
			})
			if err != nil {
				return err
			}
			other, err := readEnvironments(batch, backup.Environment)
			if err != nil {
				return err
			}
			if len(other.Environments) > 0 {
				source.Environment = other.Environments[0]
			}
			s.BackupSources[backup.Command] = source
		}
	}
	return nil
}

// BackupObstacle returns the reason why the environment e cannot take the given backup, or "" if it
// can. It does not check whether the environment's hosts are present. e may be nil.
func BackupObstacle(e *Environment, backup model.MigrationBackup) string {
	if e == nil || e.Deleted {
		return "there is no such environment"
	}
	switch _, has := e.Tasks()[backup.Task]; {
	case e.Served == nil:
		return "it has never been deployed"
	case !has && backup.Task == model.BackupTask:
		return "its file has no backup"
	case !has:
		return fmt.Sprintf("its live version has no task %s", backup.Task)
	case e.Reports[e.Home.Host].Refusal != "":
		return e.Home.Host + " starts nothing: " + e.Reports[e.Home.Host].Refusal
	}
	return ""
}

// BackupsFirst lists the backups that the policy requires before a rollout runs its migration. If the
// environment has never served, it omits the backup of the environment's own volumes, which do not exist yet.
func (e *Environment) BackupsFirst(policy model.Policy) (backups []model.MigrationBackup) {
	for _, b := range policy.Backups() {
		if b.Environment != e.Name || b.Task != model.BackupTask || e.Served != nil {
			backups = append(backups, b)
		}
	}
	return backups
}
