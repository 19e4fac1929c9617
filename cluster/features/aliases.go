// This file declares aliases of this package's API types. They are declared in cluster/model, so that a client need not import this package.

package features

import "github.com/forgeyard/forgeyard/cluster/model"

// These types are defined and documented in package model.
type (
	// Support is an alias that is kept for older programs.
	//
	// Deprecated: use [model.PairSupport].
	Support = model.PairSupport
	// Pair is an alias that is kept for older programs.
	//
	// Deprecated: use [model.VersionPair].
	Pair = model.VersionPair
	// Member is an alias that is kept for older programs.
	//
	// Deprecated: use [model.MemberVersion].
	Member = model.MemberVersion
	Report = model.Versions
)

// Constants that package model defines and documents.
const (
	// Deprecated: use [model.Always].
	Always = model.Always
	// Deprecated: use [model.UntilActivation].
	UntilActivation = model.UntilActivation
	// Deprecated: use [model.UntilContract].
	UntilContract = model.UntilContract
)
