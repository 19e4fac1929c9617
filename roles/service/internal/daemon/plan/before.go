// This file ensures that only one `before` command, such as a migration, runs at a time. A rollout
// holds a lease for its command, and does not finish while the command may still be running.

package plan

import (
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// leaseMargin is added to the lease of the `before` command. It covers the time that an order takes to reach the keeper, and the time that killed processes
// take to exit.
const leaseMargin = 25 * time.Second

// runsBefore reports whether the rollout runs the service's `before` command. It does so only when it deploys a revision that is not already live.
func runsBefore(r *record.Rollout) bool {
	return r.Action == model.Deploy && r.Instance == r.ID && len(r.Revision.Service.Before) > 0
}

// ordersBefore reports whether the rollout's i-th host should run the service's `before` command. Only the first host runs it, and only
// before the new revision starts. That way the command is not repeated if that host later drops out and another becomes the first.
func ordersBefore(r *record.Rollout, i int) bool {
	return i == 0 && runsBefore(r) && (hasRunNothing(r) || r.Progress.Phase == model.Before)
}

// hasRunNothing reports whether the rollout is still in an early phase, in which no command of the new revision has run.
func hasRunNothing(r *record.Rollout) bool {
	return slices.Contains([]model.Phase{model.Stage, model.Prepare, model.BackUp}, r.Progress.Phase)
}

// interruptsBefore reports whether reverting a rollout now stops its `before` command, which has not ended by itself.
func (p *rolloutPlanner) interruptsBefore(r *record.Rollout) bool {
	if r.Progress.Phase != model.Before || !runsBefore(r) {
		return false
	}
	report := p.Reports[r.Progress.Hosts[0]]
	hasEnded := report.Step.Reaches(model.Ready) || report.BeforeFailed
	return report.Rollout != r.ID || !hasEnded
}

// lease returns the longest time from sending a host its order until the rollout's `before` command must have
// finished. It includes record.TokenTTL, because the host may start the command at any time until the order expires.
func lease(r *record.Rollout) time.Duration {
	return record.TokenTTL + time.Duration(r.Revision.Service.Timeout+r.Revision.Service.Drain) + leaseMargin
}

// awaitBefore reports whether the `before` command may still be running for r, a rollout that is being reverted.
func (p *rolloutPlanner) awaitBefore(r *record.Rollout) bool {
	until := r.Progress.BeforeUntil
	if until.IsZero() {
		return false
	}
	if longest := p.now().Add(lease(r)); until.After(longest) { // Cap the stored deadline, which may have been computed while the clock was too far ahead.
		until = longest
	}
	host := r.Progress.Hosts[0]
	report := p.Reports[host]
	mine := report.Rollout == r.ID
	willNotStart := p.answered(host) || mine && report.Failure != ""
	switch {
	case !p.now().Before(until), p.removed(host):
		until = time.Time{}
	case mine && report.Step.Reaches(model.Ready), mine && report.BeforeFailed:
		until = time.Time{}
	case willNotStart && report.Before == "":
		until = time.Time{}
	}
	if !until.Equal(r.Progress.BeforeUntil) {
		r.Progress.BeforeUntil = until
		p.store(r)
	}
	return !until.IsZero()
}
