// This file classifies API routes by the kind of work that they start, and says which kinds each maintenance state forbids.

package access

import (
	"net/http"

	"github.com/forgeyard/forgeyard/fsm"
)

// Activity is a kind of work that maintenance can forbid. The zero value (reads, administration) is never forbidden.
type Activity uint8

// These are the kinds of work that cluster maintenance can forbid.
const (
	Write      Activity = iota + 1 // any write of users' data, such as a run, a source archive or a release
	Promotion                      // pointing a channel to another release
	Deployment                     // deploying policy modules or the daemon's binary
)

// BlockedBy reports whether the maintenance state forbids the activity.
func (a Activity) BlockedBy(m fsm.Maintenance) bool {
	switch m {
	case fsm.ReadOnly, fsm.FullMaintenance:
		return a != 0
	case fsm.NoReleasePromotion:
		return a == Promotion
	}
	return false
}

// Check returns ErrMaintenance if the maintenance state forbids the activity.
func (a Activity) Check(m fsm.Maintenance) error {
	if a.BlockedBy(m) {
		return ErrMaintenance.Because("the cluster is in maintenance (%s), which forbids this request", m)
	}
	return nil
}

// ErrMaintenance (FY-API-020) means that the cluster's maintenance state forbids the request.
var ErrMaintenance = &Fault{
	Status: http.StatusConflict, Code: "FY-API-020", Message: "the cluster is in maintenance",
	Hint: "see why and for how long: forgeyard cluster status",
}
