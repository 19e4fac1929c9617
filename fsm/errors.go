// This file defines the errors for rejected commands and for input that cannot be decoded.

package fsm

import (
	"errors"
	"fmt"
)

// These errors are returned by the encoders and decoders. Match them with [errors.Is].
var (
	// ErrIncompatible means that this binary does not know a Raft entry's version or command. The replica
	// then stops applying entries; it never skips one.
	ErrIncompatible = errors.New("incompatible version")
	// ErrMalformed means that the input is not a valid encoding for its version.
	ErrMalformed = errors.New("malformed")
	// ErrTooLarge means that the encoding exceeds MaxCommand or MaxSnapshot.
	ErrTooLarge = errors.New("too large")
	// ErrIntegrity means that a snapshot's checksum does not match.
	ErrIntegrity = errors.New("checksum mismatch")
)

// RejectCode says which precondition of a command did not hold.
type RejectCode uint8

// These are the reasons for which a command can be rejected.
const (
	RejectInvalid       RejectCode = 1  // the command is invalid, whatever the current state is
	RejectUninitialised RejectCode = 2  // InitCluster has not been applied yet
	RejectInitialised   RejectCode = 3  // InitCluster has already been applied
	RejectStaleEpoch    RejectCode = 4  // the expected epoch is not the current one
	RejectStaleLeader   RejectCode = 5  // the proposer does not hold the current LeaderEpoch
	RejectIncarnation   RejectCode = 6  // the process is not the committed incarnation of its node
	RejectNotOwner      RejectCode = 7  // the role or the cluster-wide lock has another owner
	RejectHeld          RejectCode = 8  // another exclusive operation holds the lock; Rejection.Current is its epoch
	RejectConfig        RejectCode = 9  // the expected configuration version is not the current one
	RejectMember        RejectCode = 10 // the node's role or state as a member does not allow the command
	RejectRemoved       RejectCode = 11 // the id was removed and may never rejoin
	RejectBound         RejectCode = 12 // a limit on the size of the state would be exceeded
	RejectUnsupported   RejectCode = 13 // a member does not support the feature version
	RejectAbandoned     RejectCode = 14 // the exclusive operation that holds the lock has lost its owner; Rejection.Current is its epoch
)

var rejectNames = map[RejectCode]string{
	RejectInvalid: "invalid", RejectUninitialised: "uninitialised", RejectInitialised: "initialised",
	RejectStaleEpoch: "stale epoch", RejectStaleLeader: "stale leader", RejectIncarnation: "incarnation",
	RejectNotOwner: "not owner", RejectHeld: "held", RejectConfig: "configuration", RejectMember: "member",
	RejectRemoved: "removed id", RejectBound: "bound", RejectUnsupported: "unsupported", RejectAbandoned: "abandoned",
}

func (c RejectCode) String() string { return enumName("RejectCode", rejectNames, c) }

// Rejection is the error for a command that was refused and changed nothing. Every replica computes the same rejection
// for the same entry.
type Rejection struct {
	Code    RejectCode
	Message string        // one sentence that states the reason
	Current Epoch         // the actual epoch, if the command expected another; otherwise 0
	Config  ConfigVersion // the current configuration version
}

func (r *Rejection) Error() string { return fmt.Sprintf("rejected (%s): %s", r.Code, r.Message) }

func reject(code RejectCode, format string, args ...any) *Rejection {
	return &Rejection{Code: code, Message: fmt.Sprintf(format, args...)}
}

func staleEpoch(what string, expected, current Epoch) *Rejection {
	r := reject(RejectStaleEpoch, "%s is at epoch %d, not %d", what, current, expected)
	r.Current = current
	return r
}
