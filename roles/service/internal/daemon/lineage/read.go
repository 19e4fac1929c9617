// This file reads histories from the database.

package lineage

import (
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Batch runs statements in one transaction.
type Batch func(fill func(*pgx.Batch)) error

// runsSQL selects the rollouts of the environment $1, and those of its project that have migrated any of the data $2
// with one of the same versions.
const runsSQL = `
WITH own AS (
  SELECT id, version FROM forge.rollouts
   WHERE environment = $1 AND ordinal > (SELECT since FROM forge.environments WHERE name = $1)
     AND version IS NOT NULL AND state IN ('running', 'live', 'reverted', 'failed')
   ORDER BY ordinal DESC LIMIT 500),
others AS (
  SELECT r.id, ARRAY(SELECT data FROM unnest($2::text[]) data WHERE data <> $1 AND used ? data) AS shared
    FROM forge.environments e,
         LATERAL (SELECT * FROM forge.rollouts WHERE environment = e.name ORDER BY ordinal DESC LIMIT 500) r,
         coalesce(nullif(jsonb_path_query_array(r.revision, '$.uses.*'), '[]'),
                  jsonb_path_query_array(r.progress, '$.backups[*].environment')) used
   WHERE split_part(e.name, '/', 1) = split_part($1, '/', 1) AND e.name <> $1
     AND r.version IN (SELECT version FROM own) AND r.progress->'phases' @> '[{"phase": "before"}]')
SELECT id, version, state = 'live' AND shared IS NULL,
       EXISTS (SELECT FROM forge.rollouts u WHERE u.undoes = r.id AND u.requested_by = 'watch'),
       coalesce(revision->'service' ? 'before', false), coalesce(progress->'phases', 'null'), coalesce(progress->'backups', 'null'),
       coalesce((SELECT coalesce(r.progress->>'image_digest', r.revision->>'image_digest', x.image->>'id') ||
                        md5((r.revision->'service'->>'before') ||
                            jsonb_path_query_array(x.files, '$[*] ? (@.name != "service.yaml").digest')::text)
                   FROM forge.releases x WHERE x.ordinal = r.release_ordinal), ''),
       shared, r.undo IS NOT NULL, jsonb_path_query_array(r.revision, '$.uses.*')
  FROM (SELECT id, NULL::text[] AS shared FROM own UNION ALL SELECT * FROM others WHERE shared <> '{}') chosen
  JOIN forge.rollouts r USING (id)
 ORDER BY ordinal DESC`

const listingsSQL = `
SELECT e.name, coalesce(e.snapshots, '[]'), NOT coalesce(e.last_backup ? 'older', false),
       coalesce(` + record.IsDatabaseSQL + `, false) OR e.name = $2 AND e.last_backup ? 'sqlite',
       coalesce(e.last_backup->'log'->'spans', '[]'),
       coalesce((SELECT report->'stored_log' FROM forge.host_reports
                  WHERE (environment, host) = (e.name, e.home->>'host')), '{}')
  FROM forge.environments e LEFT JOIN forge.rollouts served ON served.id = forge.last_served(e.name)
 WHERE e.name = ANY ($1) AND NOT e.deleted AND e.settings->'backup'->>'repository' = e.last_backup->>'repository'
 ORDER BY e.name`

const restoresSQL = `
SELECT environment, restore->>'of', finished_at,
       coalesce(progress->'restored', jsonb_build_object('id', restore->>'snapshot')), false
  FROM forge.rollouts
 WHERE environment = ANY ($1) AND state = 'live' AND restore->>'action' = 'restore' AND finished_at >= $2
UNION ALL
SELECT name, name, (found->>'at')::timestamptz, found->'contents', true
  FROM forge.environments, jsonb_array_elements(last_backup->'identity'->'restores') found
 WHERE name = ANY ($1) AND (found->>'at')::timestamptz >= $2
 ORDER BY 3`

const undoneSQL = `
SELECT version FROM forge.environments e, jsonb_object_keys(e.undone) version
 WHERE e.name = $1 AND forge.is_undone(e.name, version) ORDER BY version`

// ReadUndone reads only the field Undone of an application's [History].
func ReadUndone(batch Batch, application string) (versions []string, err error) {
	err = batch(func(b *pgx.Batch) { query.Column(b, &versions, undoneSQL, application) })
	return versions, err
}

// presumedSQL selects History.Presumed. With home: false, a service has only caches.
const presumedSQL = `
SELECT DISTINCT db.name FROM forge.environments e, LATERAL (` + record.UsedDatabasesSQL + `) db
 WHERE e.name = $1 AND e.settings->'rollout'->'backup_first'->0 IS NULL AND NOT db.settings @> '{"home": false}'
 ORDER BY 1`

// Read reads the history of an application. It needs the result of [record.Environment.EffectiveSettings].
func Read(batch Batch, settings model.Settings) (History, error) {
	h := History{Settings: settings}
	err := batch(func(b *pgx.Batch) {
		query.Structs(b, &h.Runs, runsSQL, settings.Name, DataOf(settings))
		query.Structs(b, &h.Restores, restoresSQL, DataOf(settings), time.Time{})
		query.Structs(b, &h.Listings, listingsSQL, DataOf(settings), settings.Name)
		query.Column(b, &h.Undone, undoneSQL, settings.Name)
		query.Column(b, &h.Presumed, presumedSQL, settings.Name)
	})
	slices.Reverse(h.Runs)
	return h, err
}

// ReadMismatch returns the result of [History.Mismatch]. It is cheap unless the data was restored since the given time, at which it was known to fit.
func ReadMismatch(batch Batch, settings model.Settings, fitted time.Time) (*model.Mismatch, error) {
	var recent []Restore
	if err := batch(func(b *pgx.Batch) { query.Structs(b, &recent, restoresSQL, DataOf(settings), fitted) }); err != nil || len(recent) == 0 {
		return nil, err
	}
	h, err := Read(batch, settings)
	return h.Mismatch(), err
}

// usersSQL selects the environments whose settings mention $1. It takes only the fields that this package needs.
const usersSQL = `
SELECT jsonb_build_object('name', name, 'uses', settings->'uses', 'copy_of', settings->'copy_of',
                          'rollout', jsonb_build_object('backup_first',
                            coalesce(settings->'rollout'->'backup_first', ` + record.DefaultBackupsSQL + `)))
  FROM forge.environments e WHERE NOT deleted AND strpos(settings::text, '"' || $1 || '"') > 0 ORDER BY name`

const (
	// maxMarks limits the applications about which one snapshot has a mark. For the others, the snapshot's time decides.
	maxMarks = 16
	// A snapshot that precedes a migration or an undo is kept for pinnedFor, unless the environment has maxPinned newer ones of that kind.
	pinnedFor, maxPinned = 7 * 24 * time.Hour, 200
)

const pinnedSQL = `
SELECT b->>'snapshot' FROM forge.rollouts r, jsonb_array_elements(r.progress->'backups') b
 WHERE (r.finished_at IS NULL OR r.finished_at > (SELECT coordination.clock()) - $2::interval) AND b->>'environment' = $1 AND b ? 'snapshot'
 ORDER BY r.ordinal DESC LIMIT $3`

// ReadPinned returns the snapshots of an environment that its retention must not delete.
func ReadPinned(batch Batch, data string) (snapshots []string, err error) {
	err = batch(func(b *pgx.Batch) { query.Column(b, &snapshots, pinnedSQL, data, pinnedFor, maxPinned) })
	return snapshots, err
}

// ReadMarks returns the marks for a snapshot that is about to be taken, separated by spaces. They describe the data
// as it was just before the time asOf, or as it is now if that is zero.
func ReadMarks(batch Batch, data string, asOf time.Time) (string, error) {
	var users []model.Settings
	if err := batch(func(b *pgx.Batch) { query.Column(b, &users, usersSQL, data) }); err != nil {
		return "", err
	}
	var marks []string
	for _, settings := range users {
		if !slices.Contains(DataOf(settings), data) || len(marks) == maxMarks {
			continue
		}
		h, err := Read(batch, settings)
		if err != nil {
			return "", err
		}
		if !asOf.IsZero() {
			h = h.before(asOf)
		}
		if mark := h.Mark(data); mark != "" {
			marks = append(marks, mark)
		}
	}
	return strings.Join(marks, " "), nil
}
