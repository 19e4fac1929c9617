// This file defines the errors that both backends return.

package cluster

// These errors concern a backend's durable store.
var (
	// ErrStoreInUse means that another process has the store open.
	ErrStoreInUse = &Error{Kind: StorageFailure, Code: "FY-STORE-001", Message: "the data directory is in use",
		Hint: "another forgeyard process runs on this directory; stop it or choose another directory"}
	// ErrStoreEmptied means that the node's stored coordination state is missing or empty, although the node has run in this data directory before.
	ErrStoreEmptied = &Error{Kind: StorageFailure, Code: "FY-STORE-002", Message: "the store is missing or empty, though this node has run before",
		Hint: "a voter that has lost its data could vote twice, and epochs would start again; restore the volume, " +
			"or remove the node, run forgeyard node reset and join under a new identity"}
	// ErrStoreCorrupt means that the store's content is damaged.
	ErrStoreCorrupt = &Error{Kind: StorageFailure, Code: "FY-STORE-003", Message: "the store is corrupt",
		Hint: "the files were left as they are; remove the node, run forgeyard node reset and join under a new identity"}
	// ErrStoreForeign means that the data directory belongs to another node or cluster.
	ErrStoreForeign = &Error{Kind: StorageFailure, Code: "FY-STORE-005", Message: "the data directory belongs to another node",
		Hint: "start with the identity this directory was made with, or choose an empty directory"}
	// ErrStoreFailed means that a read or write of the store failed.
	ErrStoreFailed = &Error{Kind: StorageFailure, Code: "FY-STORE-008", Message: "the store failed",
		Hint: "check the disk under the data directory (space, permissions, I/O errors)"}
	// ErrNewerBuild means that a committed Raft entry or snapshot has a kind or version that this binary does not know.
	ErrNewerBuild = &Error{Kind: IncompatibleVersion, Code: "FY-RAFT-004", Message: "the committed state needs a newer build, so this node does not apply it",
		Hint: "upgrade this node"}
)

// These errors concern a call to a backend.
var (
	// ErrEngineClosed means that the backend has been closed.
	ErrEngineClosed = &Error{Kind: NotLeader, Code: "FY-RAFT-006", Message: "the cluster coordination backend has been shut down"}
	// ErrTimeout means that no reply arrived in time. The change may have been made.
	ErrTimeout = &Error{Kind: TransportFailure, Code: "FY-RAFT-007", Message: "no answer in time",
		Hint: "retry with the same request id, or read the view: the change may have been made", OutcomeUnknown: true}
	// ErrMalformedCommand means that the command is invalid, whatever the state of the cluster.
	ErrMalformedCommand = &Error{Kind: Internal, Code: "FY-CMD-001", Message: "the command is malformed"}
)
