// This file contains the errors of the routes of repositories and builds.

package model

import (
	"net/http"

	"github.com/forgeyard/forgeyard/cluster/access"
)

// The errors. `forgeyard explain CODE` has their long texts.
var (
	ErrInvalid = &access.Fault{Status: http.StatusUnprocessableEntity, Code: "FY-SRC-001", Message: "a name or an access right is not valid"}
	ErrNoForge = &access.Fault{
		Status: http.StatusUnprocessableEntity, Code: "FY-SRC-002", Message: "no such forge",
		Hint: "add it to source.forges in the configuration of every daemon",
	}
	ErrUnreadable = &access.Fault{
		Status: http.StatusUnprocessableEntity, Code: "FY-SRC-003", Message: "the repository cannot be read",
		Hint: "check its name, and that the forge's token may read it",
	}
	ErrExists       = &access.Fault{Status: http.StatusConflict, Code: "FY-SRC-004", Message: "a repository of this name already exists"}
	ErrState        = &access.Fault{Status: http.StatusConflict, Code: "FY-SRC-005", Message: "the build's state does not allow this"}
	ErrNotAvailable = &access.Fault{Status: http.StatusConflict, Code: "FY-SRC-006", Message: "this fleet cannot build repositories"}
	ErrSignature    = &access.Fault{
		Status: http.StatusUnauthorized, Code: "FY-SRC-007", Message: "the webhook's signature is wrong",
		Hint: "give the webhook the secret of the forge's configuration",
	}
	ErrRight     = &access.Fault{Status: http.StatusForbidden, Code: "FY-SRC-008", Message: "the caller may not grant this right"}
	ErrKeyReused = &access.Fault{
		Status: http.StatusConflict, Code: "FY-SRC-009", Message: "the idempotency key belongs to another build", Hint: "use a new key",
	}

	ErrNoRepository = access.ErrNotFound.Hinted("list them with: forgeyard repo list")
	ErrNoBuild      = access.ErrNotFound.Hinted("list them with: forgeyard build list")
)

// CodeExposed is the error code of the warning, and of the doctor finding, that untrusted agents may build a release.
const CodeExposed = "FY-SRC-025"
