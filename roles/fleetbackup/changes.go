// This file notices the changes that a recovery must not lose, and decides when they are backed up.

package fleetbackup

import (
	"context"
	"time"
)

// Changes are backed up once they have paused for quietTime, and at the latest gatherTime after a daemon has seen the
// first. With pollInterval and handicap, that is within a minute.
const quietTime, gatherTime = pollInterval, 3 * pollInterval

// changingActions are the actions in the audit log that change settings, secrets, or who may do what.
var changingActions = []string{
	"agent.pool", "agent.remove", "agent.trust", "cluster.trust", "domain.remove", "domain.set",
	"env.delete", "env.home", "env.maintenance.off", "env.maintenance.on", "env.set", "env.variables",
	"host.label", "host.remove", "repo.add", "repo.remove", "repo.set",
	"secret.forget", "secret.remove", "secret.revert", "secret.set", "session.revoke", "token.create", "token.revoke",
}

// editionSQL digests the newest of those actions, and each environment's newest rollouts and undo. An audit record is
// written after its change, so a backup that begins after this query has everything that the digest stands for.
// With = in place of BETWEEN, the planner would scan the whole log by its primary key for each rare action.
const editionSQL = `
SELECT md5(concat(
  (SELECT max((SELECT seq FROM coordination.audit
                WHERE action COLLATE "C" BETWEEN wanted AND wanted AND outcome <> 'refused'
                ORDER BY action COLLATE "C" DESC, seq DESC LIMIT 1)) FROM unnest($1::text[]) wanted),
  (SELECT string_agg(concat(e.live,
            (SELECT id FROM forge.rollouts WHERE environment = e.name AND finished_at IS NOT NULL
              ORDER BY ordinal DESC LIMIT 1),
            (SELECT max(id) FROM forge.finished_undos WHERE environment = e.name)), '' ORDER BY e.name)
     FROM forge.environments e)))`

// edition returns a value that differs after each such change.
func (t table) edition(ctx context.Context) (edition string, err error) {
	err = t.db.QueryRow(ctx, editionSQL, changingActions).Scan(&edition)
	return edition, err
}

// pendingChanges is what one daemon has seen of the changes since the last attempt.
type pendingChanges struct {
	attempt     int64
	edition     string
	first, last time.Time
}

// observe takes the fleet's present edition, and reports whether the changes have waited for `delay` longer than
// they must.
func (p *pendingChanges) observe(r row, edition string, now time.Time, delay time.Duration) (due bool) {
	if edition == r.Results.Edition {
		*p = pendingChanges{}
		return false
	}
	if p.first.IsZero() || p.attempt != r.Attempt {
		*p = pendingChanges{attempt: r.Attempt, first: now}
	}
	if edition != p.edition {
		p.edition, p.last = edition, now
	}
	return !r.Running && (now.Sub(p.last) >= quietTime+delay || now.Sub(p.first) >= gatherTime+delay)
}
