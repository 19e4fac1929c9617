// The names of this package's documents, which roles/deploy/model declares so that a client can use them alone.

package participant

import "github.com/forgeyard/forgeyard/roles/deploy/model"

// Types that package model defines and documents.
type (
	Convergence      = model.Convergence
	TransactionState = model.TransactionState
	Report           = model.Report
)

// Constants that package model defines and documents.
const (
	ImageOnly   = model.ImageOnly
	Converging  = model.Converging
	Converged   = model.Converged
	Degraded    = model.Degraded
	Prepared    = model.Prepared
	Applying    = model.Applying
	Verifying   = model.Verifying
	Verified    = model.Verified
	Committed   = model.TransactionCommitted
	Unknown     = model.Unknown
	RollingBack = model.RollingBack
)
