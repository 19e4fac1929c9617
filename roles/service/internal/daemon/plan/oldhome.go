// This file plans what the host that has held the data so far (the old home) must do in a restore or a move to another host.

package plan

import (
	"fmt"
	"slices"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/units"
)

// oldHome tracks an environment's previous home host while a rollout moves the data to a new one. Its
// methods are also safe to call for a rollout that has no previous home.
type oldHome struct {
	p *Planner
	r *record.Rollout
}

// said returns the hand-over progress that the old home host has reported for this rollout. It returns the zero value if there is no such report.
func (o oldHome) said() wire.HandoverReport {
	if h := o.p.Reports[o.r.Progress.OldHome].Handover; h != nil && h.Rollout == o.r.ID {
		return *h
	}
	return wire.HandoverReport{}
}

// order returns the instruction for the old home host during a move: the hand-over step that it must
// reach. It returns the zero value if that host has nothing to do.
func (o oldHome) order() wire.Handover {
	if o.r.Progress.OldHomeStep == "" || o.r.Progress.Phase == model.Revert {
		return wire.Handover{}
	}
	return wire.Handover{Rollout: o.r.ID, Step: o.r.Progress.OldHomeStep, Backup: o.takesSnapshot()}
}

func (o oldHome) takesSnapshot() bool {
	return o.r.Action == model.Move && o.r.Progress.Phase == model.Handover
}

// behind reports whether a move or restore must keep waiting for the old home host. The wait is over once that host reports
// that it has completed its step. A later disconnect does not matter, because a stopped service stays stopped across reboots.
// If the operator has declared the host powered off, a restore also stops waiting whenever the host is disconnected.
func (o oldHome) behind() bool {
	progress, report := o.r.Progress, o.said()
	switch present, _ := phasesOf(o.r); {
	case progress.OldHomeStep == "":
		return false
	case o.r.Restore.OldHomeIsOff && o.r.Action == model.Restore:
		return o.p.hosts[progress.OldHome].Present && report.Step != wire.Stopped
	case o.takesSnapshot():
		return report.Step != wire.Stopped || report.Snapshot == ""
	default:
		return present.oldHome != "" && report.Step != present.oldHome
	}
}

// failure returns a problem on the environment's previous home host that requires reverting the rollout, or "" if there is none.
func (o oldHome) failure() string {
	switch old := o.r.Progress.OldHome; {
	case !o.behind():
		return o.lackOfSpace()
	case o.said().Failure != "":
		return old + ": " + o.said().Failure
	case o.p.lost(old):
		return fmt.Sprintf("%s has been absent for %s", old, record.TokenTTL)
	}
	return ""
}

// lackOfSpace returns an error message if no disk on the destination host has room for the volumes,
// and "" otherwise. The check lets a move fail early, while the service is still running.
func (o oldHome) lackOfSpace() string {
	if o.r.Progress.Phase != model.Copy {
		return ""
	}
	needed, disks := o.said().Bytes, o.p.hosts[o.r.Restore.To].DisksOf(o.p.Name)
	if len(disks) == 0 || slices.ContainsFunc(disks, func(d model.Disk) bool { return d.Free >= needed }) {
		return ""
	}
	return fmt.Sprintf("the volumes take %s, and on %s %s; free space there, and move again", units.Bytes(needed), o.r.Restore.To, disks[0])
}

// down reports whether the service may still be stopped on the old home host, while a move to a new home is being
// reverted. It is true if the old host was told to stop the service, and has not yet confirmed that it is serving again.
func (o oldHome) down() bool {
	p, old := o.p, o.r.Progress.OldHome
	if o.r.Progress.OldHomeStep != wire.Stopped || o.r.Restore.OldHomeIsOff && !p.hosts[old].Present {
		return false
	}
	released := p.answered(old) && o.said().Rollout == ""
	return !released || p.Serves() && !p.Reports[old].Healthy
}
