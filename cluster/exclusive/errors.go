// This file contains the errors of exclusive operations.

package exclusive

import "github.com/forgeyard/forgeyard/cluster"

// The errors of this package. The state machine also returns the first two.
var (
	// ErrHeld means that another operation holds the scope, which is a cluster-wide lock.
	ErrHeld = &cluster.Error{Kind: cluster.MembershipConflict, Code: "FY-CMD-004", Message: "another operation holds the cluster-wide lock",
		Hint: "wait until the holder has completed, then try again"}
	// ErrAbandoned means that the scope is still locked by an operation that no process may
	// complete any more, for example because its process has exited.
	ErrAbandoned = &cluster.Error{Kind: cluster.MembershipConflict, Code: "FY-CMD-010", Message: "the operation that holds the cluster-wide lock was abandoned",
		Hint: "take it over and inspect what it did; it is not known whether it finished"}
	// ErrNeedsRole means that the scope requires a coordinator role that the caller does not own.
	ErrNeedsRole = &cluster.Error{Kind: cluster.NotLeader, Code: "FY-EXCL-001",
		Message: "only the owner of the coordinator role may take this cluster-wide lock",
		Hint:    "ask the node that owns the role: `forgeyard cluster roles`"}
	// ErrUninspected means that an exclusive operation has taken over from an abandoned one without
	// calling Inspect. It must call Inspect first, to learn what its predecessor did.
	ErrUninspected = &cluster.Error{Kind: cluster.MembershipConflict, Code: "FY-EXCL-002",
		Message: "the effects of the abandoned operation have not been inspected yet",
		Hint:    "the inspection is retried automatically; see the underlying error"}
)
