// This file models a host for the state exploration in explore_test.go. The real package home makes all decisions about the data, while the keeper's files,
// processes and rollout steps are simulated.

package plan

import (
	"reflect"
	"slices"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/home"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// content models the data in one copy of the volumes: whether there is any, and whether it is up to date.
type content int

const (
	empty    content = iota
	outdated         // another copy of the volumes has received writes since this copy was made
	current
	requested // an operator has chosen this copy of the volumes, whatever it contains
)

// keeperState models the contents of state.json, except for home.Stop.
type keeperState struct {
	Stamp          wire.Stamp
	Decision, Base string
	Number         uint64
	Holds, Leaving bool

	Rollout       string
	Step          model.Step
	Ended, Failed bool
}

type disk struct {
	State                   keeperState
	Stop                    home.Stop
	Record                  home.Record
	Swap                    string
	Volumes, Aside, Fetched content
}

type modelHost struct {
	Disk disk

	// A crash loses the following fields.
	keeperState
	Rules     home.Host
	Order     record.Order // the last order received; zero until one has arrived
	order     *wire.Order
	Suspended bool
	Running   home.Runs
	Handover  wire.HandoverReport

	Absent bool
	// Abandoned is true if an operator told the fleet to continue without this disconnected host.
	Abandoned bool
}

func (h *modelHost) look(string) home.Folder {
	return home.Folder{Inode: 1, Filled: h.Disk.Volumes != empty}
}

func (h *modelHost) boot() {
	d := h.Disk
	*h = modelHost{Disk: d, keeperState: d.State, Absent: h.Absent, Abandoned: h.Abandoned}
	h.Rules = home.Host{Generation: d.State.Stamp.Generation, Record: d.Record, Stop: d.Stop, Swap: d.Swap}
	if d.Swap == "" {
		h.Rules.Record = d.Record.Recheck(h.look, []string{"rows"}, []string{"rows"})
	}
	if !h.Ended {
		h.Suspended = h.Step == model.Committed
		h.Failed = h.Failed || !h.Suspended && h.Step.Reaches(model.Prepared)
	}
}

func (h *modelHost) accept(stored record.Order, o *wire.Order) {
	if h.Rules.Follow(o, "cluster") {
		h.Decision, h.Number, h.Base = "", 0, ""
	}
	lostDecision := o.Live.Number < h.Number || o.Live.Number == h.Number && o.Live.ID != h.Decision
	h.Holds = lostDecision || h.Number > 0 && h.Rules.Record.Outdates(o.Home)
	h.Order, h.order, h.Stamp, h.Leaving = stored, o, o.Stamp, o.Leave && !h.Holds
	if h.Leaving {
		o.Live, o.Rollout, h.Decision, h.Number, h.Base = wire.Decision{}, nil, "", 0, ""
	}
	if o.Rollout == nil {
		h.Ended = true
	} else if o.Rollout.ID != h.Rollout {
		h.Rollout, h.Step, h.Ended, h.Failed, h.Suspended = o.Rollout.ID, model.NoStep, false, false, false
	}
	if o.Handover == nil || o.Handover.Rollout != h.Handover.Rollout {
		h.Handover = wire.HandoverReport{}
	}
}

func (h *modelHost) goesForward() bool {
	return h.order != nil && !h.Ended && !h.Failed && !h.Suspended
}

func (h *modelHost) permit() home.Permit {
	a := home.Activity{Idle: h.Running == home.Nothing}
	if h.goesForward() && h.Step.Reaches(model.Ready) && h.order.Rollout.Step.Reaches(model.Applied) {
		a.Restore = h.Rollout
	}
	if h.Step == model.Committed && (!h.Ended || h.order == nil) {
		a.Undecided = h.Rollout
	}
	return h.Rules.Permit(a)
}

func (h *modelHost) adopts() bool { return h.order != nil && h.order.Live.Number > h.Number }

// wanted returns which processes the host should run.
func (h *modelHost) wanted() home.Runs {
	if runs := h.permit().Runs; runs != home.Service || h.Base != "" {
		return runs
	}
	return home.Nothing
}

// quickStep advances the simulated keeper's event loop by one step. Like the real keeper, it starts processes before it syncs its
// state to disk. `taken` is false if there was nothing to do. `lasting` is true if the step wrote to disk or started a process.
func (h *modelHost) quickStep() (taken, lasting bool) {
	d := &h.Disk
	if h.Rules.Swap == "" {
		survey := home.Survey{Look: h.look, Needed: []string{"rows"}}
		if h.Base != "" {
			survey.Track = survey.Needed
		}
		h.Rules.Record = h.Rules.Record.After(survey)
	}
	switch p, unsynced := h.permit(), !reflect.DeepEqual(d.Record, h.Rules.Record); {
	case p.Swap == home.SwapBegin: // The model swaps the volumes atomically. A crash in the middle of a swap is covered by the tests of package volumes.
		h.Rules.Swap, d.Swap, d.Aside, d.Volumes, d.Fetched = h.Rollout, h.Rollout, d.Volumes, d.Fetched, empty
	case p.Swap == home.SwapKeep && unsynced:
		d.Record = h.Rules.Record
	case p.Swap == home.SwapKeep:
		h.Rules.Swap, d.Swap, d.Aside, h.Base = "", "", empty, ""
	case p.Swap == home.SwapUndo:
		h.Rules.Swap, d.Swap, d.Volumes, d.Aside = "", "", d.Aside, empty
	case p.Runs == home.Service && h.adopts():
		h.Decision, h.Number, h.Base = h.order.Live.ID, h.order.Live.Number, h.order.Live.Instance.ID
		return true, false
	case h.wanted() > h.Running:
		h.Running = h.wanted()
	case (h.Ended || h.Failed) && h.Step != model.NoStep && p.Swap == home.SwapNothing:
		h.Step, d.Fetched = model.NoStep, empty
		return true, false
	case unsynced:
		d.Record = h.Rules.Record
	case d.State != h.keeperState || d.Stop != h.Rules.Stop:
		d.State, d.Stop = h.keeperState, h.Rules.Stop
	default:
		return false, false
	}
	return true, true
}

// slowStep completes the simulated host's next long-running operation, and reports whether there was
// one. The argument snapshot represents the backup through which data is moved between hosts.
func (h *modelHost) slowStep(snapshot *content) bool {
	steps := []model.Step{model.NoStep, model.Staged, model.Prepared, model.Ready, model.Applied, model.Verified, model.Committed}
	switch o := h.order; {
	case h.wanted() < h.Running:
		h.Running = home.Nothing
	case o != nil && o.Handover != nil && h.Handover.Step != o.Handover.Step && h.Handover.Failure == "":
		h.Handover = wire.HandoverReport{Rollout: o.Handover.Rollout, Step: o.Handover.Step}
		if copies := o.Handover.Backup || o.Handover.Step == wire.Copied; copies && (h.Base == "" || h.permit().Refusal != "") {
			h.Handover.Step, h.Handover.Failure = "", "nothing to hand over"
		} else if o.Handover.Backup {
			*snapshot, h.Handover.Snapshot = h.Disk.Volumes, "final"
		}
	case h.goesForward() && !h.Step.Reaches(o.Rollout.Step):
		if h.Step = steps[slices.Index(steps, h.Step)+1]; h.Step == model.Ready && o.Rollout.Restore.Move {
			h.Disk.Fetched = *snapshot
		} else if h.Step == model.Ready {
			h.Disk.Fetched = requested
		}
	default:
		return false
	}
	return true
}

func (h *modelHost) report() wire.Report {
	r := wire.Report{
		Stamp: h.Stamp, Decision: h.Decision, Number: h.Number, Holds: h.Holds, Rollout: h.Rollout, Step: h.Step,
		Left: h.Leaving && h.Running == home.Nothing && h.Rules.Swap == "",
	}
	if h.Running == home.Service {
		r.Serving, r.Healthy = "instance", true
	}
	if h.Failed {
		r.Failure = wire.FailedByRestart
	}
	if h.Disk.Record.Number > 0 {
		r.Home = new(h.Disk.Record.Home)
	}
	if h.order != nil && h.order.Handover != nil {
		r.Handover = new(h.Handover)
		r.Handover.Rollout = h.order.Handover.Rollout
	}
	return r
}
