// This file finds the databases elsewhere that a recovery has not judged yet, and the applications that wait for them.
//
// Such a database may have been lost with the fleet, and created again empty. An application that creates its tables
// when it starts would make it look like one that has survived, and would take orders on it.

package record

import (
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/internal/query"
)

// UnjudgedSQL selects the databases elsewhere that were set up in an earlier generation, and that neither a restore nor
// a backup has accepted in this one. Package identity has their rules.
const UnjudgedSQL = `
SELECT db.name FROM forge.environments db, coordination.cluster fleet
 WHERE fleet.generation > 1 AND NOT db.deleted AND db.settings ?& '{external,backup}'
   AND coalesce((db.last_backup->>'generation')::bigint, 0) < fleet.generation
   AND (db.last_backup ? 'generation' OR EXISTS (
         SELECT FROM forge.rollouts r WHERE r.environment = db.name AND r.ordinal > db.since AND r.state = 'live'
            AND (r.progress->>'generation')::bigint < fleet.generation))
   AND NOT EXISTS (
         SELECT FROM forge.rollouts r WHERE r.environment = db.name AND r.restore ? 'external'
            AND (r.progress->>'generation')::bigint = fleet.generation
            AND (r.state = 'live' OR r.progress ? 'survived'))`

// NamesDatabaseSQL is the condition that the environment app has the environment db under uses or rollout.backup_first.
const NamesDatabaseSQL = `NOT app.deleted AND app.name <> db.name AND (
  jsonb_path_query_array(app.settings, '$.uses.*') ? db.name OR app.settings->'rollout'->'backup_first' ? db.name)`

// awaitedSQL sorts an unjudged database last, because the last value of a key wins.
const awaitedSQL = `
SELECT coalesce(jsonb_object_agg(name, jsonb_build_object('database', db, 'held', held) ORDER BY held = ''), '{}')
  FROM (SELECT app.name, db.name, r.version FROM forge.environments db
          JOIN forge.environments app ON db.last_backup->'identity'->'held_until' ? app.name
          JOIN forge.rollouts r ON r.id = app.live AND r.action <> 'stop'
         WHERE db.last_backup ? 'identity' AND NOT db.deleted AND (r.progress->>'generation')::bigint
               < (db.last_backup->'identity'->'held_until'->>app.name)::bigint
        UNION ALL
        SELECT app.name, db.name, '' FROM (` + UnjudgedSQL + `) db
          JOIN forge.environments app ON ` + NamesDatabaseSQL + `) waiting (name, db, held)`

// Awaited holds the applications that must not start yet, by name.
type Awaited map[string]Wait

// Wait says why an application must not start.
type Wait struct {
	Database string `json:"database"`
	// Held is the live version if the database has been judged, and the application needs a new start. Otherwise it
	// is "". Only a rollback or a stop ends that, because any other rollout first starts the live instance.
	Held string `json:"held"`
}

// Queue adds the query that fills a.
func (a *Awaited) Queue(b *pgx.Batch) { query.Row(b, a, awaitedSQL) }

// Has reports whether an application must not start yet.
func (a Awaited) Has(application string) bool { return a[application].Database != "" }

// Obstacle says why an application does not start, and how to end that. It returns "" if it may start.
func (a Awaited) Obstacle(application string) string {
	switch wait := a[application]; {
	case wait.Held != "":
		return fmt.Sprintf("the fleet was recovered, and %s has a new URL or has been restored since that backup; "+
			"unless env status names another version that fits, run: forgeyard env rollback %s --to %s --wait",
			wait.Database, application, wait.Held)
	case wait.Database != "":
		return fmt.Sprintf("the fleet was recovered, and %s has not been checked since; if it has survived, run: "+
			"forgeyard env backup %[1]s; if it is empty, run: forgeyard env restore %[1]s --if-empty", wait.Database)
	}
	return ""
}
