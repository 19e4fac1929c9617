// This file detects events that result from elapsed time or from a host's report. Other events need no
// detection, because the transaction that causes them also stores their notification.

package notify

import (
	"encoding/json"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/internal/outcome"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/release/model"
)

// openAlarmsSQL begins a query for the open alarms of a running environment, which the DeploymentCoordinator records.
// The rest of the prefix, which is the environment's name and a space, and a closing parenthesis must follow.
const openAlarmsSQL = `SELECT FROM forge.conditions a WHERE a.trouble <> '' AND a.subject ^@ ('running/'`

// troubledSQL selects the environments that may have recovered: their last notification reported a problem, and a newer rollout has gone live since.
const troubledSQL = `
SELECT r.id, r.environment, r.project, r.version, forge.version_facts(e.name, r.version), EXISTS (` + openAlarmsSQL + ` || e.name || ' ')),
       coalesce((SELECT 4 * sum(n.errors) > sum(n.requests) FROM forge.request_counts n
                  WHERE n.environment = e.name AND n.minute >= greatest(r.finished_at, coordination.clock() - interval '1 hour')), false)
  FROM (SELECT subject, position FROM forge.conditions WHERE trouble <> '' AND subject ^@ 'environment/') c
  JOIN forge.environments e ON e.name = substr(c.subject, length('environment/') + 1) AND NOT e.deleted
  JOIN forge.rollouts r ON r.id = e.live AND r.ordinal > c.position AND r.action = 'deploy'`

// recoveredSQL records in forge.conditions that an environment has recovered. To avoid a deadlock, it
// does nothing if a rollout has locked the environment's row.
const recoveredSQL = `
SELECT forge.report_condition('environment/' || r.environment, r.ordinal, false, forge.commit_facts(forge.release_build(r.project, r.version)) || $2::jsonb)
  FROM forge.rollouts r
 WHERE r.id = $1 AND EXISTS (SELECT FROM forge.conditions l WHERE l.subject = 'environment/' || r.environment FOR UPDATE SKIP LOCKED)`

// forgetTroubleSQL is like recoveredSQL, but stores no notification.
const forgetTroubleSQL = `
UPDATE forge.conditions c SET trouble = '', position = r.ordinal FROM forge.rollouts r
 WHERE r.id = $1 AND c.position < r.ordinal
   AND c.subject = (SELECT l.subject FROM forge.conditions l WHERE l.subject = 'environment/' || r.environment FOR UPDATE SKIP LOCKED)`

// gateSuffix is appended to a promotion's id to form the id of the notification that the promotion is
// held at a gate. The promotion's plain id is taken by the notification that asks for approval.
const gateSuffix = "-gate"

const waitingSQL = `
SELECT p.id, p.project, p.channel, p.version, p.action, p.requested_by, ` + outcome.GateSQL + `,
       p.state = 'Pending' AND (SELECT count(*) FROM forge.approvals a WHERE a.promotion_id = p.id) < c.approvals
         AND NOT EXISTS (SELECT FROM forge.notifications n WHERE n.id = p.id),
       EXISTS (SELECT FROM forge.notifications n WHERE n.id = p.id || '` + gateSuffix + `')
  FROM forge.promotions p JOIN forge.channels c ON (c.project, c.name) = (p.project, p.channel) WHERE p.state IN ('Pending', 'Approved')`

const promotionNewsSQL = `
INSERT INTO forge.notifications (id, message)
SELECT $2, forge.commit_facts(forge.release_build(p.project, p.version)) || $3::jsonb
  FROM forge.promotions p WHERE p.id = $1 AND p.state IN ('Pending', 'Approved') ON CONFLICT DO NOTHING`

// message holds the fields of a model.Notification that this file sets. The SQL statements add the details of the version's commit.
type message struct {
	Kind    model.News `json:"kind"`
	Project string     `json:"project"`
	Subject string     `json:"subject"`
	Version string     `json:"version"`
	Cause   string     `json:"cause,omitempty"`
	Link    string     `json:"link"`
}

// troubledEnvironment is a row of troubledSQL.
type troubledEnvironment struct {
	Rollout, Name, Project, Version string
	Facts                           outcome.Facts
	Alarmed                         bool // whether one of its alarms is open
	Erring                          bool // whether more than a quarter of its requests have failed since the rollout
}

// fails reports whether a process or many requests fail, although that may not have raised an alarm yet.
func (e troubledEnvironment) fails() bool {
	return e.Erring || slices.ContainsFunc(e.Facts.Hosts, func(h outcome.Host) bool { return h.Present && h.Serving != "" && (!h.Healthy || h.Restarts > 0) })
}

func (e troubledEnvironment) recovered() message {
	return message{Kind: model.EnvironmentMended, Project: e.Project, Subject: e.Name, Version: e.Version, Link: "/console/environments/" + e.Name}
}

// waitingPromotion is a row of waitingSQL.
type waitingPromotion struct {
	ID, Project, Channel, Version string
	Action, RequestedBy           string
	Gate                          *outcome.Gate
	WantsApproval                 bool // WantsApproval is true if the promotion needs approval and no notification has said so yet.
	GateAnnounced                 bool
}

func (p waitingPromotion) message(kind model.News, cause string) message {
	return message{Kind: kind, Project: p.Project, Subject: p.Project + "/" + p.Channel, Version: p.Version, Cause: cause, Link: "/console/promotions/" + p.ID}
}

// candidates holds the rows that may need a notification.
type candidates struct {
	troubled []troubledEnvironment
	waiting  []waitingPromotion
}

func (c *candidates) queueRead(b *pgx.Batch) {
	query.Structs(b, &c.troubled, troubledSQL)
	query.Structs(b, &c.waiting, waitingSQL)
}

// news returns the statements that store the notifications which are due.
func (c *candidates) news() (queue []func(*pgx.Batch)) {
	add := func(sql string, m message, ids ...any) {
		text, _ := json.Marshal(m) // Encoding strings cannot fail.
		queue = append(queue, func(b *pgx.Batch) { b.Queue(sql, append(ids, string(text))...) })
	}
	for _, e := range c.troubled {
		// An environment counts as recovered only once a version has passed its post-deployment watch period. Ten
		// versions in a row that are rolled back during that period therefore cause only one message.
		switch {
		case !e.Facts.Outcome().Watched:
		case e.Alarmed:
			// The end of the alarm will be announced. A condition that stayed open until then would silence the next failed rollout.
			queue = append(queue, func(b *pgx.Batch) { b.Queue(forgetTroubleSQL, e.Rollout) })
		case !e.fails():
			add(recoveredSQL, e.recovered(), e.Rollout)
		}
	}
	for _, p := range c.waiting {
		switch v := p.Gate.Decide(); {
		case v.State == outcome.Open && p.WantsApproval:
			add(promotionNewsSQL, p.message(model.ApprovalWanted, p.Action+" requested by "+p.RequestedBy), p.ID, p.ID)
		case v.Overdue && !p.GateAnnounced:
			add(promotionNewsSQL, p.message(model.GateHeld, "skipped, because it depends on "+v.Why), p.ID, p.ID+gateSuffix)
		}
	}
	return queue
}
