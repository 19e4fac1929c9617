// This file detects the failure of a running instance during a rollout, during a switch to a newer live instance, or during the watch period.

package keeper

import (
	"github.com/forgeyard/forgeyard/roles/service/internal/host/front"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// trial monitors a running instance of a service for failures. It ignores failures from before the trial began.
type trial struct {
	unit  *process.Unit
	began process.Status
	// exitsOnly is set if only a process exit counts as a failure, and failed probes are ignored. That
	// applies to a live TCP service, which may be a database that must not be stopped during crash recovery.
	exitsOnly bool
	tally     *front.Tally
}

// newCandidateTrial starts monitoring a process of a rollout's new instance for failures. If the
// process is waiting to be restarted, the wait is cut short.
func newCandidateTrial(u *process.Unit) *trial {
	u.Hurry()
	return &trial{unit: u, began: u.Status()}
}

// newTrial starts monitoring a live instance for failures. For a service with the protocol tcp, a
// process exit counts as a failure but a failed probe does not.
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

// countErrors starts counting the process's failed requests. It does nothing if the process cannot serve requests
// yet, or if counting has already started. The callback wake is called when the failure rate exceeds maxErrors.
func (t *trial) countErrors(maxErrors float64, wake func()) {
	if backend := t.unit.Status().Backend; t.tally == nil && backend != nil {
		t.tally = backend.Count(maxErrors, wire.MinRequests, wake)
	}
}

// awaitsRequests reports whether it is too early to judge the new process, because some requests are
// still open. Until they finish, it is unclear whether they are long polls or have hung.
func (t *trial) awaitsRequests() bool { return t.tally != nil && t.tally.Undecided() }
