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
	// exitsOnly is set if failed probes are ignored, so that only process exits count. A live TCP service
	// is never stopped for failed probes, because it may be a database that is recovering.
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

// countErrors starts counting the process's failed requests, if it can serve requests by now. It
// arranges for wake to be called when the failure rate exceeds maxErrors.
func (t *trial) countErrors(maxErrors float64, wake func()) {
	if backend := t.unit.Status().Backend; t.tally == nil && backend != nil {
		t.tally = backend.Count(maxErrors, wire.MinRequests, wake)
	}
}

// awaitsRequests reports whether the verdict on the new process must wait for unfinished requests, which could be either long polls or hangs.
func (t *trial) awaitsRequests() bool { return t.tally != nil && t.tally.Undecided() }
