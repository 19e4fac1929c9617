// This file begins and ends an environment's maintenance.

package record

import (
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

// announceSQL stores a notification (see Notification in roles/release/model) for each row of the subquery "changed". $2 is its kind, and $3 its cause.
const announceSQL = `
INSERT INTO forge.notifications (id, message)
SELECT gen_random_uuid(), jsonb_build_object('kind', $2::text, 'project', split_part(name, '/', 1), 'subject', name, 'cause', $3::text,
                                             'link', '/console/environments/' || name) FROM changed`

// beginMaintenanceSQL puts an environment into maintenance. If the environment is already in
// maintenance, the original start time is kept and no second notification is sent.
const beginMaintenanceSQL = `
WITH old AS (SELECT name, maintenance FROM forge.environments WHERE name = $1 AND NOT deleted FOR NO KEY UPDATE),
changed AS (
  UPDATE forge.environments e SET maintenance_page = CASE WHEN $4::jsonb ? 'page_digest' THEN coalesce(nullif($5::text, ''), e.maintenance_page) END,
         maintenance = $4::jsonb || jsonb_build_object('since', coalesce(old.maintenance->'since', to_jsonb(coordination.clock())))
    FROM old WHERE e.name = old.name RETURNING e.name, old.maintenance IS NULL AS began)` + announceSQL + ` WHERE began`

const endMaintenanceSQL = `
WITH changed AS (
  UPDATE forge.environments SET maintenance = NULL, maintenance_page = NULL, past_maintenance = jsonb_path_query_array(
           coalesce(past_maintenance, '[]') || jsonb_build_object('since', maintenance->'since', 'until', coordination.clock()), '$[last - 19 to last]')
   WHERE name = $1 AND maintenance IS NOT NULL RETURNING name)` + announceSQL

// QueueBeginMaintenance adds the start of a maintenance to a transaction. An empty page keeps the stored one.
func QueueBeginMaintenance(b *pgx.Batch, environment string, m model.Maintenance, page string) {
	cause := strings.TrimSuffix("begun by "+m.By+": "+m.Reason, ": ")
	b.Queue(beginMaintenanceSQL, environment, "maintenance.began", cause, m, page)
}

// QueueEndMaintenance adds the end of a maintenance to a transaction.
func QueueEndMaintenance(b *pgx.Batch, environment, by string) {
	b.Queue(endMaintenanceSQL, environment, "maintenance.ended", "ended by "+by)
}
