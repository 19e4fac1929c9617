// This file defines coordination errors. Each has a stable code and one of nine kinds, and the kind decides whether to
// retry.

package cluster

import (
	"errors"
	"fmt"
)

// Kind classifies a coordination error by how the caller should react to it.
type Kind uint8

// These are the kinds of error. The comment on each says what the caller should do.
const (
	NotLeader           Kind = 1 // Refresh the view, and retry with a limited backoff.
	NoQuorum            Kind = 2 // Wait, and raise an alert.
	Fenced              Kind = 3 // Stop the role. The write was refused, so never retry with the same guard.
	MembershipConflict  Kind = 4 // The caller should reread the member list before it decides whether to retry.
	JoinRejected        Kind = 5 // Do not retry with the same join token.
	IncompatibleVersion Kind = 6 // Upgrade instead of retrying.
	StorageFailure      Kind = 7 // The node's storage has failed, so the node should give up its roles.
	TransportFailure    Kind = 8 // Retry with backoff. A proposal that was sent may have been committed.
	Internal            Kind = 9 // Do not retry automatically.
)

var kindNames = map[Kind]string{
	NotLeader: "NotLeader", NoQuorum: "NoQuorum", Fenced: "Fenced", MembershipConflict: "MembershipConflict",
	JoinRejected: "JoinRejected", IncompatibleVersion: "IncompatibleVersion", StorageFailure: "StorageFailure",
	TransportFailure: "TransportFailure", Internal: "Internal",
}

func (k Kind) String() string {
	if n, ok := kindNames[k]; ok {
		return n
	}
	return fmt.Sprintf("Kind(%d)", uint8(k))
}

// Retryable reports whether a call that failed with this kind of error can simply be retried later.
func (k Kind) Retryable() bool { return k == NotLeader || k == NoQuorum || k == TransportFailure }

// Error is the type of error that every coordination call returns. When it is sent to another node or to a client, all
// fields except Err are preserved.
type Error struct {
	Kind           Kind   `json:"kind"`
	Code           string `json:"code"`            // stable identifier of the form FY-AREA-NNN; see `forgeyard explain`
	Message        string `json:"message"`         // what happened and why
	Hint           string `json:"hint,omitempty"`  // what the operator should do
	OutcomeUnknown bool   `json:"outcome_unknown"` // the change may have been made, so check the state before retrying
	Err            error  `json:"-" cbor:"-"`      // the underlying error, which is not sent to other nodes
}

func (e *Error) Error() string {
	s := fmt.Sprintf("%s: %s", e.Code, e.Message)
	if e.Err != nil {
		s += ": " + e.Err.Error()
	}
	return s
}

// Unwrap returns the underlying error.
func (e *Error) Unwrap() error { return e.Err }

// Is compares errors by code, so that errors.Is matches the sentinel errors of this package even for an error that came
// from another node.
func (e *Error) Is(target error) bool {
	t, ok := target.(*Error)
	return ok && t.Code == e.Code
}

// KindOf returns the kind of the first *Error in err's chain, or Internal if there is none.
func KindOf(err error) Kind {
	var e *Error
	if errors.As(err, &e) {
		return e.Kind
	}
	return Internal
}

// OutcomeUnknown reports whether the failed call may have taken effect.
func OutcomeUnknown(err error) bool {
	var e *Error
	return errors.As(err, &e) && e.OutcomeUnknown
}

// Because returns a copy of e with a specific message.
func (e *Error) Because(format string, args ...any) *Error { return e.Wrap(nil, format, args...) }

// Hinted returns a copy of e with a specific hint, which tells the operator what to do.
func (e *Error) Hinted(format string, args ...any) *Error {
	c := *e
	c.Hint = fmt.Sprintf(format, args...)
	return &c
}

// Wrap is like Because, but also records an underlying error. An empty format keeps the message of e.
func (e *Error) Wrap(err error, format string, args ...any) *Error {
	c := *e
	c.Err = err
	if format != "" {
		c.Message = fmt.Sprintf(format, args...)
	}
	return &c
}

// CodeDatabaseAhead is the error code for a role whose epoch is higher in PostgreSQL than in Raft, within the same generation. Either
// Raft state was lost, or a second fleet uses the database. The role is then left unassigned until an operator raises the generation.
// Reassigning it would hide the problem, because each grant raises Raft's epoch, which would eventually pass PostgreSQL's.
const CodeDatabaseAhead = "FY-DB-006"

// CodeDatabaseHistory is the error code used when PostgreSQL's commit history is no longer the one in which a role's epoch was recorded.
// That can happen after a database restore. The daemon gives up the role, and an operator must intervene, as for CodeDatabaseAhead.
const CodeDatabaseHistory = "FY-DB-007"

// These errors are returned by guards and by the Service. Other packages declare their own errors next to the code that
// returns them.
var (
	// ErrFenced means that a write was refused because its epoch is no longer, or not yet, the current
	// one. Do not confuse it with the state GuardFenced, in which a guard is allowed to write.
	ErrFenced = &Error{Kind: Fenced, Code: "FENCED", Message: "the write was refused because its epoch is not the role's current one",
		Hint: "the role stops and the current owner continues; nothing to do"}
	// ErrNotOwner means that the committed view does not assign the role to this process.
	ErrNotOwner = &Error{Kind: NotLeader, Code: "FY-ROLE-001", Message: "the cluster has not assigned this role to this process"}
	// ErrUnconfirmed means that this node cannot confirm that its view is current, so its guards refuse writes.
	ErrUnconfirmed = &Error{
		Kind: Fenced, Code: "FY-ROLE-002", Message: "a quorum did not confirm in time that this node's cluster state is current",
		Hint: "check that this node reaches a majority of the voters",
	}
	// ErrNotRenewed means that the state machine refused to renew this process's grant, so the role is released.
	ErrNotRenewed = &Error{Kind: Fenced, Code: "FY-ROLE-003", Message: "the cluster refused to renew this process's ownership of the role"}
	// ErrNotRunnable means that this process was assigned a role that it is not configured to run.
	ErrNotRunnable = &Error{Kind: Fenced, Code: "FY-ROLE-004", Message: "this process does not run the role"}
	// ErrClosing means that this process is releasing its roles because it is shutting down.
	ErrClosing = &Error{Kind: Fenced, Code: "FY-ROLE-005", Message: "this process is shutting down"}
	// ErrTreeDied means that a role's actors stopped without being told to.
	ErrTreeDied = &Error{Kind: Internal, Code: "FY-ROLE-006", Message: "the role's actors stopped unexpectedly"}
	// ErrTreeHung means that a role's actors or loops did not stop in time, so the process exits.
	ErrTreeHung = &Error{Kind: Internal, Code: "FY-ROLE-007", Message: "the role's work did not stop in time"}
	// ErrNotLeader means that the call needs the leader, and that no leader is known or leadership has moved.
	ErrNotLeader = &Error{Kind: NotLeader, Code: "FY-RAFT-001", Message: "this node is not the leader", Hint: "retry; the fleet elects a leader by itself"}
	// ErrNoQuorum means that a majority of the voters cannot be reached.
	ErrNoQuorum = &Error{
		Kind: NoQuorum, Code: "FY-QUORUM-001", Message: "no majority of the voters can be reached", Hint: "bring voters back; running jobs continue meanwhile",
	}
)
