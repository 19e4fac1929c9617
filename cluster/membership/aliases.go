// This file declares aliases of this package's API types. They are declared in cluster/model, so that a client need not link Raft.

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
	// Trusted is an alias that is kept for older programs.
	//
	// Deprecated: use [model.Trusted].
	Trusted = model.Trusted
)

// These variables are defined and documented in package model.
var (
	ErrUnsafe = model.ErrUnsafe
)
