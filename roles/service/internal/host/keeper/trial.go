// This file detects the failure of a running instance during a rollout, during a switch to a newer live instance, or during the watch period.

package keeper

import (
	"github.com/forgeyard/forgeyard/roles/service/internal/host/front"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// trial monitors a running instance, and detects the failures that occur after the monitoring has begun.
type trial struct {
	unit  *process.Unit
	began process.Status
	// exitsOnly makes the trial ignore failed probes. A live tcp service is never stopped for failed probes, because it may be a database that is recovering.
	exitsOnly bool
	tally     *front.Tally
}

// newCandidateTrial starts monitoring a rollout's new instance for failures. It cuts short any restart backoff of that instance.
func newCandidateTrial(u *process.Unit) *trial {
	u.Hurry()
	return &trial{unit: u, began: u.Status()}
}

// newTrial starts monitoring a live instance for failures. For a tcp service only exits count, and not failed probes.
func newTrial(u *process.Unit) *trial {
	t := newCandidateTrial(u)
	t.exitsOnly = u.Revision.Service.Protocol == model.ProtocolTCP
	return t
}

// failure says why the unit has failed; "" if it has not.
func (t *trial) failure() string {
	switch s := t.unit.Status(); {
	case s.PortError != "":
		return s.PortError
	case s.Exits > t.began.Exits, s.Faults > t.began.Faults && !t.exitsOnly:
		return s.Problem
	case t.tally != nil:
		return t.tally.Exceeded()
	}
	return ""
}

// countErrors makes failed requests count against the unit, once it can serve them. The function wake is called when too many fail.
func (t *trial) countErrors(maxErrors float64, wake func()) {
	if backend := t.unit.Status().Backend; t.tally == nil && backend != nil {
		t.tally = backend.Count(maxErrors, wire.MinRequests, wake)
	}
}

// awaitsRequests reports whether the result depends on open requests that may be long polls, or may hang.
func (t *trial) awaitsRequests() bool { return t.tally != nil && t.tally.Undecided() }
