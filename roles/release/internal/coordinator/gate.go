// Gates: a promotion stays Pending until its version has passed an environment, and fails if it cannot.

package coordinator

import (
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// A trigger keeps a promotion Pending while its gate is not open, whoever approves it.
const openGatesSQL = `
UPDATE forge.promotions p SET state = 'Approved' FROM forge.channels c
 WHERE p.state = 'Pending' AND (c.project, c.name) = (p.project, p.channel) AND c.after IS NOT NULL
   AND (SELECT count(*) FROM forge.approvals a WHERE a.promotion_id = p.id) >= c.approvals`

// An approved promotion can wait through maintenance, while its version is rolled back.
const shutGatesSQL = `
UPDATE forge.promotions p SET state = 'Failed', reason = g.why
  FROM (SELECT p.id, g.why FROM forge.promotions p, forge.gate_of(p.project, p.channel, p.action, p.version) g
         WHERE p.state IN ('Pending', 'Approved') AND g.shut) g
 WHERE p.id = g.id AND p.state IN ('Pending', 'Approved')`

// queueGates moves the promotions whose gates have opened or shut, and counts them.
func queueGates(b *pgx.Batch, moved *int64) {
	for _, sql := range []string{shutGatesSQL, openGatesSQL} {
		b.Queue(sql).Exec(func(tag pgconn.CommandTag) error {
			*moved += tag.RowsAffected()
			return nil
		})
	}
}
