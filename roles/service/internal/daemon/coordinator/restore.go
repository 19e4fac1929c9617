// The phases that restores and moves have in addition to those of other rollouts. It is pure, as plan.go is.
//
//	restore: stage ─▶ prepare ─▶ fetch ─▶ [handover] ─▶ apply ─▶ verify ─▶ commit ─▶ live
//	move:    stage ─▶ prepare ─▶ copy ─▶ handover ─▶ fetch ─▶ apply ─▶ verify ─▶ commit ─▶ live
//
// The rollout's only host is the new home. The old home, if it is another host, takes part in copy and handover. The home
// changes in the transaction that makes the rollout live, and only that opens the new home's port.

package coordinator

import (
	"fmt"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// outdated reports whether the environment has changed since a person asked for a restore or a move.
func (p *planner) outdated(t *record.Restore) bool {
	return t != nil && (t.Live != p.LiveID || t.Home != p.Home.Number || t.Generation != p.generation)
}

// claimRestore replaces the hosts that claim has chosen.
func (p *planner) claimRestore(r *record.Rollout) {
	r.Progress.Hosts, r.Progress.Absent = []string{r.Restore.To}, nil
	if old := p.hosts[p.Home.Host]; p.Waits(r.Restore.To) && p.Member(old) {
		r.Progress.OldHome = old.Name
	}
}

// nextRestorePhase returns the phase that follows the present one, or "" if other rollouts have the same.
func nextRestorePhase(r *record.Rollout) model.Phase {
	if r.Restore == nil {
		return ""
	}
	switch phase, move := r.Progress.Phase, r.Action == model.Move; {
	case phase == model.Prepare && move:
		return model.Copy
	case phase == model.Copy, phase == model.Fetch && !move && r.Progress.OldHome != "":
		return model.Handover
	case phase == model.Prepare, phase == model.Handover && move:
		return model.Fetch
	case phase == model.Fetch, phase == model.Handover:
		return model.Apply
	}
	return ""
}

func (p *planner) enterRestorePhase(r *record.Rollout, phase model.Phase) {
	progress := &r.Progress
	if progress.Phase == model.Handover && r.Action == model.Move {
		progress.Snapshot = p.handoverOf(r).Snapshot
	}
	switch phase {
	case model.Copy:
		progress.OldHomeStep = wire.Copied
	case model.Handover:
		progress.OldHomeStep = wire.Stopped
	case model.Apply:
		progress.Applying, progress.Snapshot = 1, p.Reports[r.Restore.To].Snapshot
	}
	p.enter(r, phase)
}

// handoverOf returns what the old home has said about a rollout.
func (p *planner) handoverOf(r *record.Rollout) wire.HandoverReport {
	if h := p.Reports[r.Progress.OldHome].Handover; h != nil && h.Rollout == r.ID {
		return *h
	}
	return wire.HandoverReport{}
}

// handoverFor returns a host's part as the old home of the running rollout, or the zero value.
func (p *planner) handoverFor(host string) wire.Handover {
	r := p.Running
	if r == nil || r.Progress.OldHome != host || r.Progress.OldHomeStep == "" || r.Progress.Phase == model.Revert {
		return wire.Handover{}
	}
	return wire.Handover{Rollout: r.ID, Step: r.Progress.OldHomeStep, Backup: r.Action == model.Move && r.Progress.Phase == model.Handover}
}

// awaitsOldHome reports whether the old home has not taken its step. Once it has stopped, it may be lost, because the stop
// outlasts a reboot. One that was confirmed to be off counts only while it is connected after all.
func (p *planner) awaitsOldHome(r *record.Rollout) bool {
	progress, report := r.Progress, p.handoverOf(r)
	switch {
	case progress.OldHomeStep == "":
		return false
	case r.Restore.OldHomeIsOff && r.Action == model.Restore:
		return p.hosts[progress.OldHome].Present && report.Step != wire.Stopped
	case progress.Phase == model.Handover && r.Action == model.Move:
		return report.Step != wire.Stopped || report.Snapshot == ""
	}
	return (progress.Phase == model.Copy || progress.Phase == model.Handover) && report.Step != progress.OldHomeStep
}

// oldHomeFailure says why the old home makes the rollout revert; "" if it does not.
func (p *planner) oldHomeFailure(r *record.Rollout) string {
	switch old := r.Progress.OldHome; {
	case !p.awaitsOldHome(r):
	case p.handoverOf(r).Failure != "":
		return old + ": " + p.handoverOf(r).Failure
	case p.lost(old):
		return fmt.Sprintf("%s has been absent for %s", old, record.TokenTTL)
	}
	return ""
}

// oldHomeIsDown reports whether the old home was stopped for a rollout that reverts, and has not confirmed that it serves again.
func (p *planner) oldHomeIsDown(r *record.Rollout) bool {
	old := r.Progress.OldHome
	if r.Progress.OldHomeStep != wire.Stopped || r.Restore.OldHomeIsOff && !p.hosts[old].Present {
		return false
	}
	return !p.answered(old) || p.handoverOf(r).Rollout != "" || p.Serves() && !p.Reports[old].Healthy
}

// restoreTime is how much longer a phase may take because restic or `load` runs in it.
func restoreTime(r *record.Rollout) time.Duration {
	if r.Restore == nil {
		return 0
	}
	switch r.Progress.Phase {
	case model.Copy, model.Handover, model.Fetch, model.Apply:
		return r.Restore.Backup.TimeLimit() + time.Duration(2*r.Revision.Service.Drain)
	}
	return 0
}
