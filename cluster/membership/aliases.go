// The names of this package's documents, which cluster/model declares so that a client can use them alone.

package membership

import "github.com/forgeyard/forgeyard/cluster/model"

// Types that package model defines and documents.
type (
	PromoteRequest = model.PromoteRequest
	Promoted       = model.Promoted
	AddRequest     = model.AddRequest
	Added          = model.Added
	Quorum         = model.Quorum
	Verdict        = model.Verdict
	TrustRequest   = model.TrustRequest
	Trusted        = model.Trusted
)

// Variables that package model defines and documents.
var (
	ErrUnsafe = model.ErrUnsafe
)
