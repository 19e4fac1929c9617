// This file manages the lease of the `before` command, such as a migration.
// A rollout does not finish while that command may be running, so the next rollout cannot start a second copy.

package plan

import (
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// leaseMargin is added to the lease of the `before` command. It covers the time that an order takes to reach the keeper, and the time that killed processes
// take to exit.
const leaseMargin = 25 * time.Second

// runsBefore reports whether the rollout runs the service's `before` command. It does so only when it deploys a revision that is not already live.
func runsBefore(r *record.Rollout) bool {
	return r.Action == model.Deploy && r.Instance == r.ID && len(r.Revision.Service.Before) > 0
}

// ordersBefore reports whether the rollout's i-th host should be told to run the `before` command. That is true only for the first host, and only
// until the new revision starts. Later the first host may be dropped from the rollout, and the host that takes its place must not repeat the command.
func ordersBefore(r *record.Rollout, i int) bool {
	return i == 0 && runsBefore(r) && (hasRunNothing(r) || r.Progress.Phase == model.Before)
}

// hasRunNothing reports whether the rollout has yet to run any command of its candidate.
func hasRunNothing(r *record.Rollout) bool {
	return slices.Contains([]model.Phase{model.Stage, model.Prepare, model.BackUp}, r.Progress.Phase)
}

// lease returns how long the `before` command may be running, counted from when the host's order was stored.
// It includes record.TokenTTL, because a host may start the command at any time until the order expires.
func lease(r *record.Rollout) time.Duration {
	return record.TokenTTL + time.Duration(r.Revision.Service.Timeout+r.Revision.Service.Drain) + leaseMargin
}

// awaitBefore reports whether the `before` command may still be running for r, a rollout that is being reverted.
func (p *rolloutPlanner) awaitBefore(r *record.Rollout) bool {
	until := r.Progress.BeforeUntil
	if until.IsZero() {
		return false
	}
	if longest := p.now().Add(lease(r)); until.After(longest) { // the stored deadline is too late, because the clock ran ahead
		until = longest
	}
	host := r.Progress.Hosts[0]
	report := p.Reports[host]
	mine := report.Rollout == r.ID
	willNotStart := p.answered(host) || mine && report.Failure != ""
	switch {
	case !p.now().Before(until), p.removed(host):
		until = time.Time{}
	case mine && report.Step.Reaches(model.Ready), mine && report.HasFailedInBefore():
		until = time.Time{}
	case !willNotStart || report.Before != "":
	case wire.Can(p.hosts[host], wire.CanLease) && p.leases():
		until = time.Time{}
	default:
		// The keeper has sent SIGTERM, but the keeper or its daemon is too old to report when the command exits.
		if killed := p.now().Add(time.Duration(r.Revision.Service.Drain) + leaseMargin); killed.Before(until) {
			until = killed
		}
	}
	if !until.Equal(r.Progress.BeforeUntil) {
		r.Progress.BeforeUntil = until
		p.store(r)
	}
	return !until.IsZero()
}
