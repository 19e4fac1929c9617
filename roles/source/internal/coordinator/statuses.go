// This file stores a build's commit statuses. Each is stored in the same transaction as the state change that it reports.

package coordinator

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	runs "github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/roles/source/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

type status struct {
	Context     string            `json:"context"`
	State       model.StatusState `json:"state"`
	Description string            `json:"description"`
	Link        string            `json:"link"`
	Verdict     bool              `json:"verdict"` // whether the status is, or will become, a result for the commit
}

// summaryContext returns the name of the build's overall commit status, such as "forgeyard/push". The name
// includes the triggering event, so that the build of a push cannot satisfy a pull request's required check.
func (b build) summaryContext() string {
	event := b.Event
	if event == model.ManualEvent {
		event = b.Ref.Event()
	}
	return "forgeyard/" + string(event)
}

func (b build) summary(state model.StatusState, text string) status {
	return status{Context: b.summaryContext(), State: state, Description: b.describe(text), Link: "/console/builds/" + b.ID, Verdict: true}
}

func (b build) jobStatus(name string, state model.StatusState, text string) status {
	s := b.summary(state, text)
	s.Context, s.Link = s.Context+"/"+name, s.Link+"?job="+url.QueryEscape(name)
	return s
}

// endedJobStatus returns the commit status for a finished job. The status is a failure only if the job
// fails the build. `passing` is true if no job has failed the build yet.
func (b build) endedJobStatus(j job, passing bool) status {
	switch {
	case j.State == runs.JobSucceeded:
		return b.jobStatus(j.Name, model.StatusSuccess, "succeeded")
	case j.State == runs.JobSkipped && passing:
		return b.jobStatus(j.Name, model.StatusSuccess, "skipped: "+j.Reason)
	case j.State == runs.JobFailed && j.AllowFailure:
		return b.jobStatus(j.Name, model.StatusSuccess, "failed, which is allowed: "+j.Reason)
	case j.State == runs.JobFailed:
		return b.jobStatus(j.Name, model.StatusFailure, cmp.Or(j.Reason, "failed"))
	}
	return b.jobStatus(j.Name, model.StatusError, cmp.Or(j.Reason, string(j.State)))
}

// maxDescription is GitHub's limit, in characters. GitHub also refuses characters beyond the Basic Multilingual Plane.
const maxDescription = 140

func (b build) describe(text string) string {
	text = strings.Join(strings.Fields(store.Text(fmt.Sprintf("#%d %s", b.Number, text), maxReason)), " ")
	chars := []rune(strings.Map(func(r rune) rune {
		if r > 0xffff {
			return '?'
		}
		return r
	}, text))
	if len(chars) > maxDescription {
		chars = append(chars[:maxDescription-1], '…')
	}
	return string(chars)
}

// wantSQL queues commit statuses to send to the forge. If several builds share a commit, a build with a result takes precedence over one without, and
// otherwise the newest build wins. A job's first pending status is delayed by $6. If $7 is true, a status is resent only if its state has changed.
const wantSQL = `
INSERT INTO forge.statuses AS s (repository_id, commit, build, context, state, description, link, verdict, due_at)
SELECT $1, $2, $3, n.context, n.state, n.description, n.link, n.verdict,
       coordination.clock() + CASE WHEN n.state = 'pending' AND n.context <> $5 THEN $6::interval ELSE '0' END
  FROM jsonb_to_recordset($4) AS n(context text, state text, description text, link text, verdict boolean)
ON CONFLICT (repository_id, commit, context) DO UPDATE
   SET build = excluded.build, state = excluded.state, description = excluded.description, link = excluded.link, verdict = excluded.verdict, ` + resendSQL + `
 WHERE (s.build = excluded.build OR (excluded.verdict, excluded.build) > (s.verdict, s.build))
   AND (s.build, s.state, s.description) <> (excluded.build, excluded.state, excluded.description) AND NOT ($7 AND s.state = excluded.state)`

const resendSQL = `version = s.version + 1, changed_at = coordination.clock(), due_at = coordination.clock(), failures = 0, checks = s.checks * 0`

// pendingStatusDelay is how long to wait before sending a job's "pending" commit status to a
// rate-limited forge. Most jobs finish sooner, so that only their final status needs to be sent.
const pendingStatusDelay = 5 * time.Minute

// queueStatuses stores statuses, unless the forge is plain Git and has none.
func (c *Coordinator) queueStatuses(q *pgx.Batch, b build, statuses ...status) {
	f := c.Forges[b.Forge]
	var delay time.Duration
	var onlyChanges bool
	if f != nil && f.Rationed {
		// For a scheduled build, send a status only if its state has changed. A schedule builds the same commit repeatedly, and GitHub allows only
		// 1,000 statuses per commit and context.
		delay, onlyChanges = pendingStatusDelay, b.Event == model.ScheduleEvent
	}
	statuses = slices.DeleteFunc(slices.Clone(statuses), func(s status) bool { return onlyChanges && s.State == model.StatusPending })
	if len(statuses) > 0 && (f == nil || f.API != nil) {
		q.Queue(wantSQL, b.RepositoryID, b.Commit, b.Number, statuses, b.summaryContext(), delay, onlyChanges)
	}
}

// queueFinalStatuses queues the SQL that stores a finished build's overall commit status, and those of
// the given jobs. It also finalises any of the build's statuses that are still pending.
func (c *Coordinator) queueFinalStatuses(q *pgx.Batch, b build, e ending, jobs []status) {
	summary := b.summary(model.StatusError, e.reason)
	switch e.state {
	case model.Succeeded:
		summary = b.summary(model.StatusSuccess, "succeeded")
	case model.Failed, model.Invalid:
		summary.State = model.StatusFailure
	case model.Filtered: // Report success, because a required check must not block a change that needs no job.
		summary = b.summary(model.StatusSuccess, "no job to run: "+e.reason)
		summary.Verdict = false
	default:
		summary.Verdict = false
	}
	// Keep the successful commit status if the build is stopped while creating its releases, because its jobs have already passed.
	if b.State != model.Releasing || e.state == model.Failed {
		c.queueStatuses(q, b, append(jobs, summary)...)
	}
	q.Queue(`UPDATE forge.statuses s SET state = 'error', description = $4, verdict = false, `+resendSQL+`
		WHERE repository_id = $1 AND commit = $2 AND build = $3 AND state = 'pending' AND NOT context ^@ '`+environmentContext+`'`,
		b.RepositoryID, b.Commit, b.Number, b.describe(e.reason))
}
