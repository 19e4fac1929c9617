// This file defines the errors of the routes for environments and hosts.

package model

import (
	"net/http"

	"github.com/forgeyard/forgeyard/cluster/access"
)

// These are the errors of the API. `forgeyard explain CODE` prints the full description of each.
var (
	ErrInvalid = &access.Fault{
		Status: http.StatusUnprocessableEntity, Code: "FY-SVC-001", Message: "a name or a setting is not valid", Hint: "correct the named field",
	}
	ErrServiceFile = &access.Fault{
		Status: http.StatusUnprocessableEntity, Code: "FY-SVC-002", Message: "the release's service.yaml is missing or invalid",
		Hint: "correct it and release a new version; nothing was changed",
	}
	ErrState        = &access.Fault{Status: http.StatusConflict, Code: "FY-SVC-003", Message: "the environment's state does not allow this"}
	ErrNotAvailable = &access.Fault{Status: http.StatusConflict, Code: "FY-SVC-004", Message: "this fleet cannot deploy services"}
	ErrKeyReused    = &access.Fault{
		Status: http.StatusConflict, Code: "FY-SVC-005", Message: "the idempotency key belongs to another rollout", Hint: "use a new key",
	}
	ErrTakenBack = &access.Fault{
		Status: http.StatusConflict, Code: "FY-SVC-007", Message: "the last rollout was taken back already",
	}
	ErrUnexpected = &access.Fault{
		Status: http.StatusConflict, Code: "FY-API-030", Message: "the state has changed since the plan was shown",
		Hint: "nothing was changed; read the plan again",
	}
	ErrHostInUse = &access.Fault{Status: http.StatusConflict, Code: "FY-SVC-006", Message: "the host is still connected"}
	ErrNoBackup  = &access.Fault{
		Status: http.StatusConflict, Code: "FY-SVC-053", Message: "the environment has no backup configured",
		Hint: "add backup with repository and secrets to its file; see: forgeyard env set --help",
	}
	ErrOldHome = &access.Fault{
		Status: http.StatusConflict, Code: "FY-SVC-054", Message: "the host that held the data (the old home) may still run the service",
		Hint: "switch it off, and confirm that with old_home_is_off",
	}
	ErrExposed = &access.Fault{
		Status: http.StatusConflict, Code: "FY-SVC-037", Message: "the change would expose another environment's data",
	}
	ErrSettingsChanged = &access.Fault{Status: http.StatusConflict, Code: "FY-SVC-060", Message: "somebody else has changed the settings meanwhile"}
	ErrRoute           = &access.Fault{
		Status: http.StatusConflict, Code: "FY-SVC-036", Message: "a route and its target do not fit together",
	}

	ErrNoEnvironment = access.ErrNotFound.Hinted("list them with: forgeyard env list")
	ErrNoHost        = access.ErrNotFound.Hinted("list them with: forgeyard host list")
)
