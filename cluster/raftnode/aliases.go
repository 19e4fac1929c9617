// This file aliases the package's API types. They are declared in cluster/model, so that a client can import them
// without the Raft library.

package raftnode

import "github.com/forgeyard/forgeyard/cluster/model"

// These types are defined and documented in package model.
type (
	Position = model.Position
	// StoredSnapshot is an alias that is kept for older programs.
	//
	// Deprecated: use [model.StoredSnapshot].
	StoredSnapshot = model.StoredSnapshot
)
