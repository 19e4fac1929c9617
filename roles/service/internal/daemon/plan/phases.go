// This file defines the phases of a deployment, a restore and a move.
//
// The only host of a restore or a move is the new home. The old home, if it is another host, takes part as described in oldhome.go.
// The home changes in the transaction that makes the rollout live, and only that opens the new home's port.

package plan

import (
	"cmp"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

const (
	stageTimeout = 15 * time.Minute
	stepTimeout  = time.Minute // added to the timeouts in the service's own settings
)

// phase describes one phase of a rollout.
type phase struct {
	name model.Phase
	step model.Step // the step that the hosts must reach
	// hosts returns how many hosts must reach this phase's step. The other hosts stay at the step Prepared. If hosts is nil, all must reach the step.
	hosts   func(r *record.Rollout) int
	oldHome wire.HandoverStep // the step that the data's previous host must reach
	// slow is true if restic or `load` runs in this phase. The backup's time limit is then added to the phase's timeout.
	slow bool

	needed  func(r *record.Rollout) bool // reports whether the phase applies; nil means always
	repeats bool                         // whether to repeat the phase until "needed" returns false
	begin   func(p *Planner, r *record.Rollout)
}

var deploymentPhases = []phase{
	{name: model.Stage, step: model.Staged},
	{name: model.Prepare, step: model.Prepared},
	{name: model.BackUp, step: model.Prepared, needed: backsUpFirst},
	{name: model.Before, step: model.Ready, hosts: firstHost, needed: runsBefore, begin: grantLease},
	{name: model.Canary, step: model.Applied, hosts: applyingHosts, begin: startCanaries},
	{name: model.Soak, step: model.Applied, hosts: applyingHosts, needed: soaks},
	{name: model.Apply, step: model.Applied, hosts: applyingHosts, needed: hasHostsLeft, repeats: true, begin: startBatch},
	{name: model.Verify, step: model.Verified},
	{name: model.Commit, step: model.Committed},
}

var restorePhases = []phase{
	{name: model.Stage, step: model.Staged, slow: true},
	{name: model.Prepare, step: model.Prepared},
	{name: model.Fetch, step: model.Ready, slow: true, begin: noteChosenSnapshot},
	{name: model.Hold, step: model.Ready, needed: holds},
	{name: model.BackUp, step: model.Ready, needed: backsUpFirst},
	{name: model.Handover, step: model.Prepared, oldHome: wire.Stopped, slow: true, needed: leavesHost},
	{name: model.Apply, step: model.Applied, slow: true, begin: startNewHome},
	{name: model.Verify, step: model.Verified},
	{name: model.Commit, step: model.Committed},
}

// externalPhases are those of a restore of a database elsewhere; see external.go.
var externalPhases = []phase{
	{name: model.Stage},
	{name: model.Fetch},
	{name: model.Hold, needed: holds},
	{name: model.BackUp, needed: backsUpFirst},
	{name: model.Apply},
}

// checkPhases are those of a rollout that only prepares the hosts for an undo. The undo aborts it in its last phase.
var checkPhases = []phase{
	{name: model.Stage, step: model.Staged},
	{name: model.Prepare, step: model.Prepared},
	{name: model.Hold, step: model.Prepared},
}

var movePhases = []phase{
	{name: model.Stage, step: model.Staged, slow: true},
	{name: model.Prepare, step: model.Prepared},
	{name: model.Copy, step: model.Prepared, oldHome: wire.Copied, slow: true},
	{name: model.Handover, step: model.Prepared, oldHome: wire.Stopped, slow: true},
	{name: model.Fetch, step: model.Ready, slow: true, begin: noteFinalSnapshot},
	{name: model.Apply, step: model.Applied, slow: true, begin: startNewHome},
	{name: model.Verify, step: model.Verified},
	{name: model.Commit, step: model.Committed},
}

func firstHost(*record.Rollout) int       { return 1 }
func applyingHosts(r *record.Rollout) int { return r.Progress.Applying }

func soaks(r *record.Rollout) bool        { return r.Policy.Soak > 0 }
func hasHostsLeft(r *record.Rollout) bool { return r.Progress.Applying < len(r.Progress.Hosts) }
func leavesHost(r *record.Rollout) bool   { return r.Progress.OldHome != "" }

func grantLease(p *Planner, r *record.Rollout) { r.Progress.BeforeUntil = p.now().Add(lease(r)) }

func startCanaries(_ *Planner, r *record.Rollout) {
	r.Progress.Applying = min(len(r.Progress.Hosts), max(1, r.Policy.Canary))
}

func startBatch(_ *Planner, r *record.Rollout) {
	hosts := len(r.Progress.Hosts)
	r.Progress.Applying = min(hosts, r.Progress.Applying+r.Policy.BatchSize(hosts))
}

func noteChosenSnapshot(p *Planner, r *record.Rollout) {
	r.Progress.Snapshot = p.Reports[r.Restore.To].Snapshot
	r.Progress.Restored = p.Reports[r.Restore.To].Restored
}

func noteFinalSnapshot(p *Planner, r *record.Rollout) {
	r.Progress.Snapshot = oldHome{p, r}.said().Snapshot
}

func startNewHome(p *Planner, r *record.Rollout) {
	r.Progress.Applying = 1
	noteChosenSnapshot(p, r)
}

// phasesOf returns the rollout's current phase and the phases that follow it. It returns zero values while the rollout is being reverted.
func phasesOf(r *record.Rollout) (present phase, following []phase) {
	table := deploymentPhases
	switch {
	case r.RestoresExternal():
		table = externalPhases
	case r.Action == model.Restore:
		table = restorePhases
	case r.Action == model.Move:
		table = movePhases
	case r.IsCheck():
		table = checkPhases
	}
	if i := slices.IndexFunc(table, func(p phase) bool { return p.name == r.Progress.Phase }); i >= 0 {
		return table[i], table[i+1:]
	}
	return phase{}, nil
}

// nextPhase returns the phase that follows the present one, if one does.
func nextPhase(r *record.Rollout) (phase, bool) {
	present, following := phasesOf(r)
	if present.repeats && present.needed(r) {
		return present, true
	}
	for _, next := range following {
		if next.needed == nil || next.needed(r) {
			return next, true
		}
	}
	return phase{}, false
}

// stepOf returns the step that the rollout's i-th host must reach in the current phase.
func stepOf(r *record.Rollout, i int) model.Step {
	switch present, _ := phasesOf(r); {
	// An image tag may move, so the other hosts wait and pull the digest that the first host resolved.
	case present.name == model.Stage && i > 0 && r.Revision.Unresolved():
		return model.NoStep
	case present.hosts != nil && i >= present.hosts(r):
		return model.Prepared
	default:
		return present.step
	}
}

// restoreTime returns the time to add to the timeout of rollout r's current phase. It is 0 unless that
// phase runs restic, or the service's `load` command, which imports a dump.
func restoreTime(r *record.Rollout) time.Duration {
	if present, _ := phasesOf(r); !present.slow {
		return 0
	}
	return r.Restore.Backup.TimeLimit() + time.Duration(2*r.Revision.Service.Drain)
}

// orderedStep returns the step that the rollout's i-th host must reach. In a single-host rollout, the host may run
// one step ahead of the current phase, which saves two round trips. That is safe because it runs ahead only with
// checks. Starting the new revision and committing to it still wait until the coordinator has stored that phase.
func orderedStep(r *record.Rollout, i int) model.Step {
	switch phase := r.Progress.Phase; {
	case !goesAhead(r):
	case phase == model.Stage && !r.Revision.Unresolved():
		return model.Prepared
	case phase == model.Canary && r.Policy.Soak == 0:
		return model.Verified
	}
	return stepOf(r, i)
}

func goesAhead(r *record.Rollout) bool {
	return len(r.Progress.Hosts) == 1 && r.Restore == nil && !r.IsCheck()
}

// timeout returns the time limit for the rollout's current phase. Each host has shorter timeouts of its own, and reports why they expired.
func timeout(r *record.Rollout) time.Duration {
	s := r.Revision.Service
	switch r.Progress.Phase {
	case model.Stage:
		return stageTimeout
	case model.Before:
		return time.Duration(s.Timeout+s.Drain) + stepTimeout
	case model.Soak:
		return time.Duration(r.Policy.Soak) + stepTimeout
	case model.Canary, model.Apply, model.Revert:
		limit := time.Duration(s.Health.Within+*cmp.Or(s.Health.Steady, new(model.Duration))+2*s.Drain) + stepTimeout
		if r.Progress.Phase != model.Revert {
			limit += time.Duration(s.FirstStartWithin() - s.Health.Within)
		}
		var slowest model.Duration // the longest startup time among the workers, which start after the web process
		for _, p := range s.Processes {
			slowest = max(slowest, p.Health.Within+*cmp.Or(p.Health.Steady, new(model.Duration)))
		}
		limit += time.Duration(slowest)
		if len(s.Activate) > 0 {
			limit += time.Duration(s.Timeout)
		}
		return limit
	}
	return stepTimeout
}
