// This file keeps an environment in step with the channel in its `follow` setting. It decides whether to request
// a rollout of the channel's release now. If not, it explains why the environment lags behind the channel.

package record

import (
	"fmt"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// Publication describes the latest release published on the channel that an environment follows, and what has happened in the environment since.
type Publication struct {
	At       time.Time `json:"at"`
	Rollback bool      `json:"rollback"` // the channel was rolled back
	// RolledBack is true if this environment has rolled the published release back. A rollback in a deleted environment of the same name counts too.
	RolledBack bool `json:"rolled_back"`
	// ByHand is the action, deploy or rollback, that a user requested manually after the channel published
	// this release. It is unset if there was no such request, or if the request failed.
	ByHand model.Action `json:"by_hand"`
	Last   Attempt      `json:"last"`
}

// Attempt describes the latest automatic rollout in an environment that follows a channel. Only rollouts of the channel's current release count.
type Attempt struct {
	Number    int         `json:"number"` // the number of the attempt; 0 if there has been none
	State     model.State `json:"state"`
	Reason    string      `json:"reason"`
	Blameless bool        `json:"blameless"`
	EndedAt   time.Time   `json:"ended_at"`
}

// publicationSQL builds a Publication from the row e (an environment) and the row c (its channel). If
// a promotion was retried, the action of the original promotion is used.
const publicationSQL = `CASE WHEN c.version IS NULL THEN '{}' ELSE jsonb_build_object(
  'at', (SELECT finished_at FROM forge.promotions p WHERE (p.project, p.channel, p.seq, p.state) = (c.project, c.name, c.seq, 'Published')),
  'rollback', (SELECT p.action = 'rollback' FROM forge.promotions p
    WHERE (p.project, p.channel, p.version) = (c.project, c.name, c.version) AND p.action <> 'retry'
                ORDER BY p.ordinal DESC LIMIT 1),
  'rolled_back', forge.was_rolled_back(e.name, c.version),
  'by_hand', (SELECT r.action FROM forge.rollouts r WHERE (r.environment, r.channel) = (e.name, c.name || ':' || c.seq) AND r.ordinal > e.since
                 AND r.requested_by NOT IN ('follow', 'watch') AND r.action IN ('deploy', 'rollback') AND r.state IN ('waiting', 'running', 'live')
               ORDER BY r.ordinal DESC LIMIT 1),
  'last', (SELECT jsonb_build_object('number', count(*) OVER (), 'state', r.state, 'reason', r.progress->'reason',
    'blameless', r.progress->'blameless', 'ended_at', r.finished_at)
             FROM forge.rollouts r WHERE (r.environment, r.channel) = (e.name, c.name || ':' || c.seq) AND r.ordinal > e.since AND r.requested_by = 'follow'
            ORDER BY r.ordinal DESC LIMIT 1)) END`

const (
	// An environment that follows a channel retries a failed rollout. The delay starts at firstRetry, and doubles up to lastRetry.
	firstRetry, lastRetry = 5 * time.Second, 30 * time.Minute
	// quietAttempts is how many automatic rollouts may fail before the environment is reported as lagging
	// behind its channel. This tolerance covers only failures caused by the fleet rather than by the release.
	quietAttempts = 2
	// requestTime is how long the coordinator may take to request the rollout of a newly published release.
	requestTime = 30 * time.Second
)

// Stopped reports whether a user has stopped this environment, or has asked to stop it. It ignores
// stops from before the environment was deleted and created again.
func (e *Environment) Stopped() bool {
	stop := func(r Rollout) bool { return r.Action == model.Stop && r.Ordinal > e.Since }
	return e.Live != nil && stop(*e.Live) || slices.ContainsFunc(e.Waiting, stop)
}

// Course reports whether the environment needs a rollout now to catch up with its channel. If the
// channel's release is neither live nor being rolled out, the result "behind" explains why.
func (e *Environment) Course(now time.Time) (due bool, behind string) {
	switch {
	case e.Deleted || e.Settings.Follow == "":
		return false, ""
	case e.Channel == "":
		return false, fmt.Sprintf("the channel %s does not exist, so nothing is deployed until a promotion creates it; see: forgeyard release channel list",
			e.Settings.Follow)
	case e.Published == "":
		return false, ""
	}
	published := func(r Rollout) bool { return r.Revision.Version == e.Published }
	arrives := e.Serves() && published(*e.Live) || slices.ContainsFunc(e.Open(), published)
	due, behind = e.obstacle(now)
	if arrives {
		return due && e.Channel != e.Followed, ""
	} else if behind != "" {
		behind = fmt.Sprintf("the channel %s has %s, but %s", e.Settings.Follow, e.Published, behind)
	}
	return due, behind
}

// AfterRollback returns the advice to show while the environment's channel still points to a release that was rolled back.
func (e *Environment) AfterRollback() string {
	return "promote a fixed version, or: forgeyard release rollback " + e.Settings.Follow
}

func (e *Environment) obstacle(now time.Time) (due bool, behind string) {
	p, byName := e.Publication, fmt.Sprintf("forgeyard env deploy %s %s", e.Name, e.Published)
	switch last := p.Last; {
	case e.Stopped() && e.Served != nil:
		return false, fmt.Sprintf("the environment is stopped; to start %s again: forgeyard env deploy %s", e.Served.Revision.Version, e.Name)
	case e.Stopped() && p.RolledBack:
		return false, fmt.Sprintf("that was rolled back, and the environment is stopped; to start another version: forgeyard env deploy %s VERSION", e.Name)
	case e.Stopped():
		return false, "the environment is stopped; to start it: " + byName
	case e.Holder() != "":
		return false, e.Holder() + " runs a revision which the database lacks"
	case p.ByHand != "" && p.RolledBack:
		return false, fmt.Sprintf("a manual %s stays in effect until the channel's next promotion", p.ByHand)
	case p.ByHand != "":
		return false, fmt.Sprintf("a manual %s stays in effect until the channel's next promotion; to end that: %s", p.ByHand, byName)
	case e.Channel != e.Followed && now.Sub(p.At) > requestTime && now.Sub(e.SetAt) > requestTime:
		return true, "no rollout has been requested: the cluster is in maintenance, no coordinator runs, or the release cannot be read"
	case e.Channel != e.Followed:
		return true, ""
	case p.RolledBack && (last.Number == 0 || last.State == model.Live):
		return false, "that was rolled back; " + e.AfterRollback()
	case last.Number == 0, last.State == model.Live:
		return false, "that was rolled back, or did not go live; to try it again: " + byName
	case !last.State.Final():
		return false, ""
	case !last.Blameless && last.State != model.Superseded:
		return false, fmt.Sprintf("its rollout ended as %s: %s", last.State, last.Reason)
	}
	pause := backoff.Delay(p.Last.Number-1, firstRetry, lastRetry)
	if p.Last.Number > quietAttempts {
		behind = fmt.Sprintf("%d rollouts have failed, and the next begins %s after the last: %s", p.Last.Number, pause, p.Last.Reason)
	}
	return now.Sub(p.Last.EndedAt).Abs() >= pause, behind
}
