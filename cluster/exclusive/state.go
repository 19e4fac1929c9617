// This file derives the state of a scope, which is a cluster-wide lock, from a view.

package exclusive

import "github.com/forgeyard/forgeyard/fsm"

// State is the state of an exclusive scope.
type State string

// These are the states of a scope, which is the cluster-wide lock of an exclusive operation.
const (
	Free    State = "Free"
	Held    State = "Held"    // a running process holds the lock, and may complete the operation
	Unknown State = "Unknown" // the holder has abandoned the operation; its effects are unknown until the next holder inspects them
)

// StateOf returns the state of a scope and the operation that holds it, if any.
func StateOf(v fsm.View, s fsm.Scope) (State, fsm.ExclusiveLease) {
	x, held := v.Held(s)
	switch {
	case !held:
		return Free, fsm.ExclusiveLease{Scope: s}
	case v.Abandoned(x):
		return Unknown, x
	}
	return Held, x
}
