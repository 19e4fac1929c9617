// This file contains the errors of the release API.

package model

import (
	"net/http"

	"github.com/forgeyard/forgeyard/cluster/access"
)

// The errors of the API. `forgeyard explain CODE` describes each.
var (
	ErrName      = &access.Fault{Status: http.StatusUnprocessableEntity, Code: "FY-REL-001", Message: "a name is not valid"}
	ErrFiles     = &access.Fault{Status: http.StatusUnprocessableEntity, Code: "FY-REL-002", Message: "the files cannot form a release"}
	ErrExists    = &access.Fault{Status: http.StatusConflict, Code: "FY-REL-003", Message: "this version exists with other files"}
	ErrRun       = &access.Fault{Status: http.StatusConflict, Code: "FY-REL-004", Message: "the run cannot be released"}
	ErrChannel   = &access.Fault{Status: http.StatusUnprocessableEntity, Code: "FY-REL-005", Message: "the channel's settings are not valid"}
	ErrInFlight  = &access.Fault{Status: http.StatusConflict, Code: "FY-REL-006", Message: "the channel has a promotion in progress"}
	ErrMoved     = &access.Fault{Status: http.StatusConflict, Code: "FY-REL-007", Message: "the channel does not point to the expected release"}
	ErrKeyReused = &access.Fault{Status: http.StatusConflict, Code: "FY-REL-008", Message: "the idempotency key belongs to another request"}
	ErrOwn       = &access.Fault{Status: http.StatusForbidden, Code: "FY-REL-009", Message: "a requester cannot approve their own promotion"}
	ErrState     = &access.Fault{Status: http.StatusConflict, Code: "FY-REL-010", Message: "the promotion's state does not allow this"}
	ErrNoRole    = &access.Fault{Status: http.StatusConflict, Code: "FY-REL-011", Message: "no daemon runs the ReleaseCoordinator role",
		Hint: "add ReleaseCoordinator to roles in forgeyard.ron, or remove roles to run the default ones, and restart the daemons"}
	ErrNoStore = &access.Fault{Status: http.StatusConflict, Code: "FY-REL-012", Message: "this daemon has no artifact store for release files",
		Hint: "set cas.url on every daemon"}
	ErrNeeded  = &access.Fault{Status: http.StatusConflict, Code: "FY-REL-014", Message: "a channel still needs this release"}
	ErrDeleted = &access.Fault{Status: http.StatusConflict, Code: "FY-REL-015", Message: "this version was deleted and cannot be used again"}
)

// Refuse returns the error for a request that the promotion's state rules out, such as to be "approved".
func (p Promotion) Refuse(toBe string) *access.Fault {
	return ErrState.Because("promotion %s is %s and cannot be %s", p.ID, p.Status(), toBe).
		Hinted("see: forgeyard release show %s", p.ID)
}

// RefuseRollback returns the error for a channel without a release to which it could be rolled back.
func (c Channel) RefuseRollback() error {
	name := c.Project + "/" + c.Name
	return ErrState.Because("channel %s has no earlier release to roll back to, or only those that have failed", name).
		Hinted("see: forgeyard release history %s", name)
}
