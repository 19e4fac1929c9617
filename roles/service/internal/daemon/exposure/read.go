// This file reads a Fleet from the database.

package exposure

import (
	"encoding/json"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// LockSQL makes the transactions that read a Fleet and then change it run one after another. If a daemon freezes in
// between, the server ends its transaction.
const LockSQL = `SELECT set_config('idle_in_transaction_session_timeout', '10s', true),
  pg_advisory_xact_lock(hashtextextended('forgeyard-exposure', 0))`

// fillsSQL includes the restores of a deleted environment, because one with the same name gets its volumes.
const fillsSQL = `
SELECT DISTINCT environment, restore->>'of', finished_at IS NULL FROM forge.rollouts
 WHERE restore->>'of' <> environment AND (finished_at IS NULL OR state = 'live') ORDER BY 1, 2, 3`

const environmentsSQL = `
SELECT e.name, (e.settings - '{env,backup,external}'::text[])::text,
       (SELECT coalesce(jsonb_agg(jsonb_build_object('listen', revision->'listen', 'uses', revision->'uses',
                                                     'tcp', revision->'service'->>'protocol' = 'tcp')), '[]')
          FROM (SELECT revision FROM forge.rollouts WHERE id = forge.last_served(e.name)
                UNION ALL
                SELECT revision FROM forge.rollouts WHERE environment = e.name AND finished_at IS NULL) current)::text
  FROM forge.environments e WHERE NOT e.deleted`

// Read reads what is needed to judge a change, which may be zero. Without any Fill, that is nothing else.
func Read(batch func(func(*pgx.Batch)) error, c Change) (f Fleet, err error) {
	err = batch(func(b *pgx.Batch) { query.Structs(b, &f.Fills, fillsSQL) })
	if err != nil || len(f.Fills) == 0 && c.Fill == nil {
		return f, err
	}
	var rows []struct{ Name, Settings, Revisions string }
	err = batch(func(b *pgx.Batch) { query.Structs(b, &rows, environmentsSQL) })
	f.Settings, f.Revisions = map[string]model.Settings{}, map[string][]Revision{}
	for _, row := range rows {
		var settings model.Settings
		var revisions []Revision
		// A damaged row must not block its own repair, or other environments. Its readable fields still count.
		_ = json.Unmarshal([]byte(row.Settings), &settings)
		_ = json.Unmarshal([]byte(row.Revisions), &revisions)
		f.Settings[row.Name], f.Revisions[row.Name] = settings, revisions
	}
	return f, err
}
