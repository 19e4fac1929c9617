// The names of this package's documents, which cluster/model declares so that a client can use them alone.

package features

import "github.com/forgeyard/forgeyard/cluster/model"

// Types that package model defines and documents.
type (
	Support = model.PairSupport
	Pair    = model.VersionPair
	Member  = model.MemberVersion
	Report  = model.Versions
)

// Constants that package model defines and documents.
const (
	Always          = model.Always
	UntilActivation = model.UntilActivation
	UntilContract   = model.UntilContract
)
