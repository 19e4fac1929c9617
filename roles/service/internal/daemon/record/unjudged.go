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
// a backup has seen with tables in this one.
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

const awaitedSQL = `
SELECT coalesce(jsonb_object_agg(app.name, db.name), '{}') FROM (` + UnjudgedSQL + `) db
  JOIN forge.environments app ON NOT app.deleted AND app.name <> db.name
   AND (jsonb_path_query_array(app.settings, '$.uses.*') ? db.name
        OR app.settings->'rollout'->'backup_first' ? db.name)`

// Awaited maps each application that must not start yet to the database elsewhere that it waits for.
type Awaited map[string]string

// Queue adds the query that fills a.
func (a *Awaited) Queue(b *pgx.Batch) { query.Row(b, a, awaitedSQL) }

// Obstacle says why an application does not start, and how to end that. It returns "" if it may start.
func (a Awaited) Obstacle(application string) string {
	database := a[application]
	if database == "" {
		return ""
	}
	return fmt.Sprintf("the fleet was recovered, and %s has not been checked since; if it has survived, run: "+
		"forgeyard env backup %[1]s; if it is empty, run: forgeyard env restore %[1]s --if-empty", database)
}
