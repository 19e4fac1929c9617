// This file derives the state of a scope from a view.

package exclusive

import "github.com/forgeyard/forgeyard/fsm"

// State is the state of an exclusive scope.
type State string

// The three states of a scope.
const (
	Free    State = "Free"
	Held    State = "Held"    // a living process has the authority to complete it
	Unknown State = "Unknown" // the holder has abandoned it, and its effects are unknown until a successor inspects them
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
