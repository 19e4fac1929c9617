// Package outcome decides how a version has fared in an environment, and whether it may pass a channel's gate.
// PostgreSQL gathers the facts, in forge.version_facts and forge.gate_facts. Everything here is a pure function of
// them.
//
// A missing report from a host never counts as success.
package outcome

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/internal/promoter"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// switchTime is the time that hosts may take to start serving a rollout after it goes live.
const switchTime = 2 * time.Minute

// FactsSQL returns an SQL expression whose JSON value decodes into a [Facts]. Its arguments are SQL expressions.
func FactsSQL(environment, version string) string {
	arguments := "(" + environment + ", " + version + ")"
	return `(SELECT facts || jsonb_build_object('undone', forge.is_undone` + arguments + `, 'next_promoter', (
	  SELECT ` + promoter.SQL + ` FROM forge.rollouts r
	   WHERE (r.environment, r.number) = (facts->>'environment', (facts->'next'->>'number')::bigint) LIMIT 1))
	  FROM forge.version_facts` + arguments + ` facts)`
}

// Facts is what the database knows about one version in one environment.
type Facts struct {
	Environment    string    `json:"environment"`
	Version        string    `json:"version"`
	Now            time.Time `json:"now"`
	Follows        string    `json:"follows"`         // the channel that the environment follows
	ChannelVersion string    `json:"channel_version"` // the version that the followed channel points to now
	Published      bool      `json:"published"`       // the followed channel has published this version at some time
	Stopped        bool      `json:"stopped"`         // the environment is stopped now
	RollingBack    bool      `json:"rolling_back"`    // a rollback has been requested, but is not live yet
	Rollout        *Rollout  `json:"rollout"`         // the version's live rollout, or else its newest
	// Next is the rollout that replaced Rollout as the live one. If the environment was stopped and then rolled back, it is that rollback.
	Next      *Next      `json:"next"`
	Decisions []Decision `json:"decisions"` // every rollout of the version that went live, the oldest first
	Hosts     []Host     `json:"hosts"`     // the environment's current hosts, including disconnected ones

	// WasRolledBack is true if the version was rolled back before the environment was deleted and re-created. It is set only if Rollout is unset.
	WasRolledBack bool `json:"was_rolled_back"`
	// Undone is explained in service.Outcome. Only [FactsSQL] reads it.
	Undone bool `json:"undone"`
	// NextPromoter is whose promotion Next has followed, if any. Only [FactsSQL] reads it.
	NextPromoter string `json:"next_promoter"`
}

// Rollout summarizes one rollout of a release to an environment.
type Rollout struct {
	ID          string         `json:"id"`
	State       service.State  `json:"state"`
	Number      uint64         `json:"number"`
	Instance    string         `json:"instance"`
	Policy      service.Policy `json:"policy"`
	RequestedBy string         `json:"requested_by"`
	FinishedAt  time.Time      `json:"finished_at"`
	Reason      string         `json:"reason"`
	Blameless   bool           `json:"blameless"` // the rollout was reverted for a reason unrelated to the version
	Replaced    string         `json:"replaced"`  // the version that ran before this rollout
	Overruled   bool           `json:"overruled"` // true if a person has requested another rollout since this one
}

// Next describes the rollout that has replaced the version.
type Next struct {
	Action      service.Action `json:"action"`
	Number      uint64         `json:"number"`
	Version     string         `json:"version"`
	Older       bool           `json:"older"` // true if this rollout's release is older than the one that it replaced
	Reason      string         `json:"reason"`
	RequestedBy string         `json:"requested_by"`
	FinishedAt  time.Time      `json:"finished_at"`
}

// Decision describes a rollout that went live, including the result of its watch period.
type Decision struct {
	Action     service.Action `json:"action"`
	Number     uint64         `json:"number"`
	Policy     service.Policy `json:"policy"`
	Hosts      []string       `json:"hosts"` // the hosts that took part
	FinishedAt time.Time      `json:"finished_at"`
	Failure    string         `json:"failure"` // why the revision failed on a host during the watch period
	// SwitchedBack is true if the host on which the revision failed was able to return to the previous instance.
	SwitchedBack bool `json:"switched_back"`
}

// Host is a host with its last report.
type Host struct {
	Name     string `json:"name"`
	Present  bool   `json:"present"`
	Number   uint64 `json:"number"` // the number of the last live rollout that the host has switched to
	Serving  string `json:"serving"`
	Healthy  bool   `json:"healthy"`
	Watching bool   `json:"watching"`
	Rejected string `json:"rejected"`
	Restarts int    `json:"restarts"` // the number of restarts within the last ten minutes
}

// Result says how a release has fared in an environment, and whether that outcome can still change.
type Result struct {
	service.Outcome
	// Silent lists the hosts that took part in a rollout's watch period, but are now absent and have not reported whether the revision passed.
	Silent []string
	// Settled is false while the outcome can still change without a new rollout, for example through a host's report.
	Settled bool
}

// Outcome determines what has happened to a release in the environment, for example that it was rolled back or skipped.
func (f Facts) Outcome() Result {
	o := Result{Outcome: service.Outcome{Environment: f.Environment, Follows: f.Follows}, Settled: true}
	r := f.Rollout
	if r == nil {
		o.Fate = service.FateNone
		if f.WasRolledBack {
			o.Fate, o.Reason = service.FateRolledBack, "before the environment was deleted and set again"
		} else if f.Published && f.ChannelVersion != f.Version {
			o.Fate = service.FateSkipped
		}
		return o
	}
	o.Rollout = r.ID
	o.Retried = r.RequestedBy == "follow" && (r.State == service.Superseded || r.Blameless) && f.ChannelVersion == f.Version && !r.Overruled
	o.Undone = f.Undone && r.State.Final()
	switch {
	case !r.State.Final(), r.State == service.Superseded && o.Retried:
		o.Fate, o.Settled = service.FateDeploying, false
	case r.State == service.Superseded:
		o.Fate = service.FateSkipped
	case r.State != service.Live:
		o.Fate, o.Reason = service.FateReverted, cmp.Or(r.Reason, string(r.State))
	case f.Next == nil:
		f.judgeLive(&o)
	case f.Undone: // Later versions may have come between it and the undo.
		o.Fate, o.Reason = service.FateRolledBack, "its migration was undone"
	case f.Next.Action == service.Rollback, f.Next.Older: // Deploying an older release counts as a rollback.
		by := access.Person(cmp.Or(f.NextPromoter, f.Next.RequestedBy))
		o.Fate, o.Reason = service.FateRolledBack, cmp.Or(f.Next.Reason, "by "+by)
	default:
		f.judgeReplaced(&o)
	}
	return o
}

// age returns how long ago the rollout went live. It is an absolute value, so a timestamp that a wrong clock has put far in the future
// counts as old. That is safe, because the outcome still depends on the hosts' reports, and hosts time the watch period themselves.
func (f Facts) age() time.Duration { return f.Now.Sub(f.Rollout.FinishedAt).Abs() }

func (f Facts) judgeLive(o *Result) {
	r, failed := f.Rollout, f.failedWatch()
	overdue := f.age() >= switchTime
	var behind []string
	present, calm := 0, true
	for _, h := range f.Hosts {
		if !h.Present {
			continue
		}
		present++
		if h.Serving != r.Instance || h.Rejected != "" {
			behind = append(behind, h.Name)
		}
		calm = calm && h.Number >= r.Number && h.Healthy && !h.Watching
	}
	pending := f.pendingWatches(o)
	switch {
	// A host has reported a failure. Count the version as failed, unless an automatic rollback is about to take effect.
	case failed != nil && (!failed.SwitchedBack || overdue || failed.Number != r.Number):
		o.Fate, o.Reason = service.FateFailed, failed.Failure
		return
	case failed == nil && present > 0 && behind == nil:
		o.Fate = service.FateLive
		o.Watched = calm && !pending && !f.RollingBack && f.age() >= r.Policy.WatchTime()
	case !overdue:
		o.Fate = service.FateDeploying
	case behind == nil:
		o.Fate, o.Reason = service.FateLagging, "no host is present"
	default:
		o.Fate, o.Reason = service.FateLagging, "not served by "+strings.Join(behind, ", ")
	}
	o.Settled = o.Watched
}

// judgeReplaced sets the outcome of a version that was live until the environment was stopped or a newer version replaced it.
func (f Facts) judgeReplaced(o *Result) {
	if failed := f.failedWatch(); failed != nil {
		o.Fate, o.Reason = service.FateFailed, failed.Failure
		return
	}
	r, next := f.Rollout, f.Next
	o.Settled = !f.pendingWatches(o)
	o.Watched = o.Settled && !f.lostDecision()
	if next.Action == service.Stop {
		o.Fate, o.Watched = service.FateStopped, o.Watched && next.FinishedAt.Sub(r.FinishedAt) >= r.Policy.WatchTime()
	} else {
		o.Fate, o.Reason = service.FateSuperseded, "by "+next.Version
	}
}

// lostDecision reports whether a database restore has lost the rollout that followed f.Rollout. That matters because the lost rollout may have
// been a rollback. Live rollouts are numbered consecutively from the highest number that the hosts have seen, so a lost one leaves a gap.
func (f Facts) lostDecision() bool { return f.Next != nil && f.Next.Number > f.Rollout.Number+1 }

// failedWatch returns the rollout whose watch period the version failed, or nil if there is none. The failure no longer counts once a
// later deploy or restart has a watch period without a failure. A rollback never clears it, because rollbacks have no watch period.
func (f Facts) failedWatch() (failed *Decision) {
	var provenAt time.Time // the scheduled end of the last watch period that had no failure
	for i, d := range f.Decisions {
		switch {
		case d.Action == service.Rollback, failed != nil && d.Policy.WatchTime() == 0:
		case d.Failure == "":
			failed, provenAt = nil, d.FinishedAt.Add(d.Policy.WatchTime())
		case d.Action == service.Restart && failed == nil && !d.FinishedAt.Before(provenAt):
			// Do not count this failed restart against the version, which had already passed its watch period. The
			// cause must be something that changed at the restart, such as a secret.
		default:
			failed = &f.Decisions[i]
		}
	}
	return failed
}

// pendingWatches reports whether any host has not yet reported the end of the version's watch period. It adds such hosts to o.Silent
// if they are disconnected. It checks only f.Hosts, so it ignores hosts that were removed or no longer match the environment's labels.
func (f Facts) pendingWatches(o *Result) (pending bool) {
	for _, h := range f.Hosts {
		unreported := func(d Decision) bool {
			// The host runs a newer rollout than the database knows, because the database was restored from a backup.
			lost := f.Next == nil && h.Number > f.Rollout.Number
			return d.Policy.WatchTime() > 0 && slices.Contains(d.Hosts, h.Name) && (h.Number < d.Number || h.Number == d.Number && h.Watching || lost)
		}
		if slices.ContainsFunc(f.Decisions, unreported) {
			pending = true
			if !h.Present {
				o.Silent = append(o.Silent, h.Name)
			}
		}
	}
	return pending
}
