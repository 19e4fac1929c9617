// Judging a running instance, for a rollout, a convergence or a watch.

package keeper

import (
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

// trial judges a unit by what happens to it from now on.
type trial struct {
	unit   *process.Unit
	faults int // when the trial began
	tally  *proxy.Tally
}

func newTrial(u *process.Unit) *trial {
	u.Hurry()
	return &trial{unit: u, faults: u.Status().Faults}
}

// failure says why the unit has failed; "" if it has not.
func (t *trial) failure() string {
	switch s := t.unit.Status(); {
	case s.PortError != "":
		return s.PortError
	case s.Faults > t.faults:
		return s.Problem
	case t.tally != nil:
		return t.tally.Exceeded()
	}
	return ""
}

// countErrors makes the unit's answers count too, from the moment that it can answer. wake is called when too many fail.
func (t *trial) countErrors(maxErrors float64, wake func()) {
	if backend := t.unit.Status().Backend; t.tally == nil && backend != nil {
		t.tally = backend.Count(maxErrors, wire.MinRequests, wake)
	}
}
