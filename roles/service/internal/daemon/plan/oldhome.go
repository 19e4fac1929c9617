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

// oldHome tracks the host from which a rollout moves the environment's data. Its methods are safe to call even if the rollout has no such host.
type oldHome struct {
	p *Planner
	r *record.Rollout
}

// said returns the progress that the data's previous host has reported for this rollout, or the zero value.
func (o oldHome) said() wire.HandoverReport {
	if h := o.p.Reports[o.r.Progress.OldHome].Handover; h != nil && h.Rollout == o.r.ID {
		return *h
	}
	return wire.HandoverReport{}
}

// order returns the hand-over step that the data's previous host must take, or the zero value if there is none.
func (o oldHome) order() wire.Handover {
	if o.r.Progress.OldHomeStep == "" || o.r.Progress.Phase == model.Revert {
		return wire.Handover{}
	}
	return wire.Handover{Rollout: o.r.ID, Step: o.r.Progress.OldHomeStep, Backup: o.takesSnapshot()}
}

func (o oldHome) takesSnapshot() bool {
	return o.r.Action == model.Move && o.r.Progress.Phase == model.Handover
}

// behind reports whether the rollout must still wait for the old home host to finish its handover step. That
// host may disconnect once it has stopped the service, because the service stays stopped after a reboot. If
// the operator has declared the host powered off, the rollout waits for it only while it is connected.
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

// failure returns the reason why the rollout must revert because of the old home host, or "" if it need not.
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

// lackOfSpace returns an error text if the volumes fit on no disk of the new home host. That fails the move before the service is stopped.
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

// down reports whether the service may still be stopped on the old home host while the rollout
// reverts. That is so if the host was told to stop it, and has not confirmed that it serves again.
func (o oldHome) down() bool {
	p, old := o.p, o.r.Progress.OldHome
	if o.r.Progress.OldHomeStep != wire.Stopped || o.r.Restore.OldHomeIsOff && !p.hosts[old].Present {
		return false
	}
	released := p.answered(old) && o.said().Rollout == ""
	return !released || p.Serves() && !p.Reports[old].Healthy
}
