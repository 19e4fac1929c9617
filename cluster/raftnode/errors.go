// This file defines the package's errors, each with its stable code.

package raftnode

import (
	"github.com/forgeyard/forgeyard/cluster"
)

// These errors are returned by Open, Propose and the methods that change the membership.
var (
	// ErrStoreStalled means that a log write has taken too long.
	ErrStoreStalled = &cluster.Error{Kind: cluster.StorageFailure, Code: "FY-STORE-007", Message: "a write to the Raft log is hanging",
		Hint: "check the disk under the data directory; the node stops so that another one can lead"}

	// ErrOutcomeUnknown means that the proposal was appended, but this node does not know whether it was committed.
	ErrOutcomeUnknown = &cluster.Error{Kind: cluster.NotLeader, Code: "FY-RAFT-002", Message: "leadership was lost while the change was being committed",
		Hint: "retry with the same request id, or read the view: the change may have been made", OutcomeUnknown: true}
	// ErrNotPermitted means that the sender may not make this proposal.
	ErrNotPermitted = &cluster.Error{Kind: cluster.Internal, Code: "FY-RAFT-003", Message: "this node may not propose this command",
		Hint: "a member may forward only commands about itself to the leader"}
	// ErrTimers means that the configured timers cannot work together.
	ErrTimers = &cluster.Error{Kind: cluster.Internal, Code: "FY-RAFT-005", Message: "the Raft timeouts are inconsistent",
		Hint: "keep lease ≤ heartbeat ≤ election, and the lease at least a quarter of the heartbeat"}
	// ErrApplyStalled means that the state machine hangs while applying a committed entry.
	ErrApplyStalled = &cluster.Error{Kind: cluster.Internal, Code: "FY-RAFT-011", Message: "the state machine hangs",
		Hint: "restart this node; this is a bug, so keep the last minutes of its log"}
	// ErrHandoverStuck means that the library still reports a leadership transfer long after it should have ended.
	ErrHandoverStuck = &cluster.Error{Kind: cluster.Internal, Code: "FY-RAFT-012", Message: "a leadership transfer is stuck",
		Hint: "restart this node unless it has already been restarted; another voter leads meanwhile"}
	// ErrConfigurationMoved means that another membership change came first, or is still in progress.
	ErrConfigurationMoved = &cluster.Error{Kind: cluster.MembershipConflict, Code: "FY-RAFT-008", Message: "the membership is changing",
		Hint: "bring every voter up or remove those that are gone, read the members again, then decide"}
	// ErrSuperseded means that another process has announced itself with this node's ID.
	ErrSuperseded = &cluster.Error{Kind: cluster.Fenced, Code: "FY-RAFT-009", Message: "another process runs under this node id",
		Hint: "two machines share one identity: stop one and issue it its own certificate"}
)
