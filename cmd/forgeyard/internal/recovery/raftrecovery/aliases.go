// The names of this package's documents, which cluster/model declares so that a client can use them alone.

package raftrecovery

import "github.com/forgeyard/forgeyard/cluster/model"

// Types that package model defines and documents.
type (
	SnapshotList = model.SnapshotList
	Export       = model.SnapshotExport
)
