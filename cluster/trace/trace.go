// Package trace records how a process gains, uses and loses its roles, in order, so that tests can assert the order
// from the outside. Each line is one JSON object.
package trace

import "github.com/forgeyard/forgeyard/fsm"

// Kind names a traced step.
type Kind string

// These are the kinds of traced event. The actor system writes Poison, Stop, Terminated, LoopStart and LoopEnd.
// cluster.Service writes the events of guards and epochs. Both write Exit.
//
// Each writer's lines are in order, but the two may interleave out of order. For example, a loop exits as soon as
// it is cancelled, so LoopEnd may be written before Cancel. Sort events by Event.Mono to get their true order.
const (
	Grant        Kind = "grant"         // a guard was created
	Fenced       Kind = "fenced"        // the role's epoch is recorded in the database's fence row, so it may write
	Active       Kind = "active"        // the role is active, and its loops may run
	CheckRefused Kind = "check_refused" // a guard failed a check; traced only the first time for each grant
	Inactive     Kind = "inactive"      // first step of a revocation: the guard is marked inactive
	Cancel       Kind = "cancel"        // second step of a revocation: the guard's context is cancelled
	Invalidate   Kind = "invalidate"    // third step of a revocation: the guard's epoch is invalidated
	Spent        Kind = "spent"         // a guard was revoked although the view still assigns its epoch to this process
	Bump         Kind = "bump"          // a BumpEpoch was committed to replace a revoked epoch with a new one
	Release      Kind = "release"       // a ReleaseRole command was committed after the guard was revoked
	Poison       Kind = "poison"        // a role instance was asked to stop
	Stop         Kind = "stop"
	Terminated   Kind = "terminated"
	LoopStart    Kind = "loop_start"
	LoopEnd      Kind = "loop_end"
	Exit         Kind = "exit"    // the process terminates itself
	Applied      Kind = "applied" // a committed log entry was applied; the event has only Index and Hash
)

// Event is one traced step.
type Event struct {
	// Mono is CLOCK_MONOTONIC in nanoseconds, comparable between the processes of
	// one machine. Zero means that the tracer stamps the event.
	Mono        int64             `json:"mono_ns"`
	Node        fsm.NodeID        `json:"node,omitzero"`
	Incarnation fsm.IncarnationID `json:"incarnation,omitzero"`
	Kind        Kind              `json:"kind"`
	Role        fsm.Role          `json:"role,omitzero"`
	Generation  fsm.Generation    `json:"generation,omitzero"`
	Epoch       fsm.Epoch         `json:"epoch,omitzero"`
	Detail      string            `json:"detail,omitempty"` // a cause, a loop's name or an actor's path, depending on the kind
	Index       uint64            `json:"index,omitzero"`   // the index of the applied entry
	Hash        string            `json:"hash,omitempty"`   // the hash of the coordination state after the entry, in hexadecimal
}

// Tracer records events. Implementations are safe for concurrent use and never fail the caller.
type Tracer interface {
	Trace(Event)
}

// Discard records nothing.
var Discard Tracer = discard{}

type discard struct{}

func (discard) Trace(Event) {}
