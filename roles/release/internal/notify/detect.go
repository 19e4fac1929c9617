// The news that no transaction announces, because it comes with the passing of time or with a host's report.

package notify

import (
	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/internal/outcome"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/release/model"
)

// troubledSQL selects the environments that were last reported as broken, and have had a deployment since.
const troubledSQL = `
SELECT r.id, forge.version_facts(e.name, r.version)
  FROM (SELECT subject, position FROM forge.conditions WHERE trouble <> '' AND subject ^@ 'environment/') c
  JOIN forge.environments e ON e.name = substr(c.subject, length('environment/') + 1) AND NOT e.deleted
  JOIN forge.rollouts r ON r.id = e.live AND r.ordinal > c.position AND r.action = 'deploy'`

// recoveredSQL skips a condition that a rollout holds, or the two could deadlock.
const recoveredSQL = `
SELECT forge.report_condition('environment/' || r.environment, r.ordinal, false,
       forge.commit_facts(forge.release_build(r.project, r.version)) || jsonb_build_object(
         'kind', 'environment.mended', 'project', r.project, 'subject', r.environment, 'version', r.version, 'link', '/console/environments/' || r.environment))
  FROM forge.rollouts r
 WHERE r.id = $1 AND EXISTS (SELECT FROM forge.conditions l WHERE l.subject = 'environment/' || r.environment FOR UPDATE SKIP LOCKED)`

// A promotion has one notification of each kind: that of its approval under its own id, and that of its gate with this suffix.
const gateSuffix = "-gate"

const waitingSQL = `
SELECT p.id, p.action || ' requested by ' || p.requested_by, ` + outcome.GateSQL + `,
       p.state = 'Pending' AND (SELECT count(*) FROM forge.approvals a WHERE a.promotion_id = p.id) < c.approvals
         AND NOT EXISTS (SELECT FROM forge.notifications n WHERE n.id = p.id),
       EXISTS (SELECT FROM forge.notifications n WHERE n.id = p.id || '` + gateSuffix + `')
  FROM forge.promotions p JOIN forge.channels c ON (c.project, c.name) = (p.project, p.channel) WHERE p.state IN ('Pending', 'Approved')`

const promotionNewsSQL = `
INSERT INTO forge.notifications (id, message)
SELECT $2, forge.commit_facts(forge.release_build(p.project, p.version)) || jsonb_build_object(
         'kind', $3::text, 'project', p.project, 'subject', p.project || '/' || p.channel, 'version', p.version,
         'cause', $4::text, 'link', '/console/promotions/' || p.id)
  FROM forge.promotions p WHERE p.id = $1 AND p.state IN ('Pending', 'Approved') ON CONFLICT DO NOTHING`

// candidates is what may have become news.
type candidates struct {
	troubled []struct {
		Rollout string
		Facts   outcome.Facts
	}
	waiting []struct {
		ID, Request   string
		Gate          *outcome.Gate
		WantsApproval bool // and that has not been announced
		GateAnnounced bool
	}
}

func (c *candidates) queueRead(b *pgx.Batch) {
	query.Structs(b, &c.troubled, troubledSQL)
	query.Structs(b, &c.waiting, waitingSQL)
}

// news returns the statements that store the notifications which are due.
func (c *candidates) news() (queue []func(*pgx.Batch)) {
	for _, e := range c.troubled {
		// An environment has recovered only after a watch, so ten versions that the watch rolls back make one message.
		if e.Facts.Outcome().Watched {
			queue = append(queue, func(b *pgx.Batch) { b.Queue(recoveredSQL, e.Rollout) })
		}
	}
	for _, p := range c.waiting {
		switch v := p.Gate.Decide(); {
		case v.State == outcome.Open && p.WantsApproval:
			queue = append(queue, func(b *pgx.Batch) { b.Queue(promotionNewsSQL, p.ID, p.ID, model.ApprovalWanted, p.Request) })
		case v.Overdue && !p.GateAnnounced:
			queue = append(queue, func(b *pgx.Batch) {
				b.Queue(promotionNewsSQL, p.ID, p.ID+gateSuffix, model.GateHeld, "it waits for "+v.Why)
			})
		}
	}
	return queue
}
