// This file defines the errors of Open that package cluster does not define.

package storage

import "github.com/forgeyard/forgeyard/cluster"

// Package raftnode exports these errors under the same names.
var (
	// ErrStoreBackwards means that the log store is older than the position that this node has recorded outside it, as after restoring a backup.
	ErrStoreBackwards = &cluster.Error{Kind: cluster.StorageFailure, Code: "FY-STORE-004", Message: "the Raft log is older than it was when this node last ran",
		Hint: "an old copy was put in its place; restore the newest one, or remove the node, run forgeyard node reset and join under a new identity"}
	// ErrStoreUnmarked means that the log store holds state, but the identity marker is missing.
	ErrStoreUnmarked = &cluster.Error{Kind: cluster.StorageFailure, Code: "FY-STORE-006",
		Message: "the log store holds state but the identity marker is missing",
		Hint:    "restore the identity directory that belongs to this log store"}
	// ErrBootstrapTwice means that Bootstrap was requested for a store that already has state.
	ErrBootstrapTwice = &cluster.Error{Kind: cluster.MembershipConflict, Code: "FY-BOOT-001", Message: "this node already belongs to a cluster",
		Hint: "start without --bootstrap"}
)
