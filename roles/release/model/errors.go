// The errors of the release API.

package model

import (
	"net/http"

	"github.com/forgeyard/forgeyard/cluster/access"
)

// The refusals of the API. `forgeyard explain CODE` describes each.
var (
	ErrName      = fault(http.StatusUnprocessableEntity, "FY-REL-001", "a name is not valid")
	ErrFiles     = fault(http.StatusUnprocessableEntity, "FY-REL-002", "the files cannot form a release")
	ErrExists    = fault(http.StatusConflict, "FY-REL-003", "this version exists with other files")
	ErrRun       = fault(http.StatusConflict, "FY-REL-004", "the run cannot be released")
	ErrChannel   = fault(http.StatusUnprocessableEntity, "FY-REL-005", "the channel's settings are not valid")
	ErrInFlight  = fault(http.StatusConflict, "FY-REL-006", "the channel has a promotion in flight")
	ErrMoved     = fault(http.StatusConflict, "FY-REL-007", "the channel does not have the expected release")
	ErrKeyReused = fault(http.StatusConflict, "FY-REL-008", "the idempotency key belongs to another request")
	ErrOwn       = fault(http.StatusForbidden, "FY-REL-009", "a requester cannot approve their own promotion")
	ErrState     = fault(http.StatusConflict, "FY-REL-010", "the promotion's state does not allow this")
	ErrNoRole    = fault(http.StatusConflict, "FY-REL-011", "no daemon runs the ReleaseCoordinator").
			Hinted("add ReleaseCoordinator to roles in forgeyard.ron, or remove roles to run the default ones, and restart the daemons")
	ErrNoStore = fault(http.StatusConflict, "FY-REL-012", "this daemon has no artifact store for release files").
			Hinted("set cas.url on every daemon")
	ErrNeeded  = fault(http.StatusConflict, "FY-REL-014", "a channel needs this release")
	ErrDeleted = fault(http.StatusConflict, "FY-REL-015", "this version was deleted and cannot be used again")
)

func fault(status int, code, message string) *access.Fault {
	return &access.Fault{Status: status, Code: code, Message: message}
}
