// Aliases of this package's API types. They are declared in cluster/model, so that a client need not link Raft.

package raftnode

import "github.com/forgeyard/forgeyard/cluster/model"

// Types that package model defines and documents.
type (
	Position = model.Position
	// Deprecated: use [model.StoredSnapshot].
	StoredSnapshot = model.StoredSnapshot
)
