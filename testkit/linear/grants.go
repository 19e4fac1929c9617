// Package linear checks recorded histories for linearizability: every operation must have taken effect at one instant
// between its call and its answer.
//
// This file models the ownership of roles. It is stored in two places, the committed state and the fence of PostgreSQL;
// each has its own history.
package linear

import (
	"fmt"
	"slices"
	"strings"

	"github.com/anishathalye/porcupine"

	"github.com/forgeyard/forgeyard/fsm"
)

// GrantKind is the kind of an operation on the ownership of a role.
type GrantKind uint8

// These are the operations on a role's grant. Raise acts on the fence in PostgreSQL, and all others on Raft's committed state.
const (
	Assign  GrantKind = iota // the role, which was at epoch Expected, was assigned to Owner under Epoch
	Renew                    // Owner kept the role, and its epoch changed from Expected to Epoch
	Release                  // Owner gave up Epoch
	Vacate                   // Owner's process was replaced, so it lost the role if it had it
	Remove                   // The node named by Owner was removed from the cluster. It loses the role, and can never get it again.
	Raise                    // Owner raised the fence to Epoch
	Observe                  // a read returned Owner and Epoch; Owner is "" if the role was vacant
)

var grantNames = [...]string{"assign", "renew", "release", "vacate", "remove", "raise", "observe"}

// Grant is one operation on the ownership of a role.
type Grant struct {
	Interval
	Kind       GrantKind
	Role       fsm.Role
	Owner      string // a unique process name as returned by Process; for the kind Remove, a node
	Generation fsm.Generation
	Expected   fsm.Epoch // set for Assign and Renew
	Epoch      fsm.Epoch // the new epoch; 0 if it is unknown because the response was lost
	Outcome    Outcome
}

func (g Grant) String() string {
	s := fmt.Sprintf("%s %s", grantNames[g.Kind], g.Role)
	if g.Kind == Assign || g.Kind == Renew {
		s += fmt.Sprintf(" at %d", g.Expected)
	}
	return fmt.Sprintf("%s: epoch %d of generation %d, owner %q, %s", s, g.Epoch, g.Generation, g.Owner, g.Outcome)
}

// Grants returns an error that describes the first violation of these rules: a later grant has a strictly higher epoch,
// and between two grants the role has one owner or none.
func Grants(history []Grant) error {
	ops := make([]porcupine.Operation, len(history))
	for i, g := range history {
		ops[i] = g.operation(g)
	}
	return check("grants", grantModel, ops)
}

// held is the state of one role.
type held struct {
	generation fsm.Generation
	epoch      fsm.Epoch
	owner      string
	above      bool   // epoch is only a lower bound, because the response with the exact value was lost
	removed    string // the removed nodes, in order and separated by spaces
}

func (h held) String() string {
	at := "at"
	if h.above {
		at = "at or above"
	}
	return fmt.Sprintf("%s epoch %d of generation %d, owner %q", at, h.epoch, h.generation, h.owner)
}

// at reports whether the role's current epoch could be e. If h.above is set, the exact epoch is unknown and h.epoch is a lower bound.
func (h held) at(e fsm.Epoch) bool { return h.epoch == e || h.above && h.epoch < e }

// gone reports whether a process belongs to a removed node.
func (h held) gone(process string) bool {
	node, _, _ := strings.Cut(process, "/")
	return slices.Contains(strings.Fields(h.removed), node)
}

// without returns the state after a node is removed.
func (h held) without(node string) held {
	if h.gone(node) {
		return h
	}
	nodes := append(strings.Fields(h.removed), node)
	slices.Sort(nodes)
	h.removed = strings.Join(nodes, " ")
	if h.gone(h.owner) {
		h.owner = ""
	}
	return h
}

// below reports whether h's generation and epoch are lower than g and e. The generation is compared first.
func (h held) below(g fsm.Generation, e fsm.Epoch) bool {
	return h.generation < g || h.generation == g && h.epoch < e
}

// grantModel models the ownership of one role. Each role's history is checked separately.
var grantModel = porcupine.NondeterministicModel{
	Partition: partition(func(op any) any { return op.(Grant).Role }),
	Init:      func() []any { return []any{held{}} },
	Step: func(state, input, _ any) []any {
		s, g := state.(held), input.(Grant)
		next, fits := s.after(g)
		switch {
		case g.Outcome == Refused:
			if g.Kind == Raise && fits {
				return nil // Reject the history, because the database must not refuse a valid attempt to raise the fence.
			}
			return []any{s} // the model does not cover other reasons for a refusal
		case g.Outcome == Unknown && (!fits || next == s):
			return []any{s}
		case g.Outcome == Unknown:
			return []any{s, next}
		case fits:
			return []any{next}
		}
		return nil
	},
	Equal:             func(a, b any) bool { return a == b },
	DescribeOperation: func(input, _ any) string { return input.(Grant).String() },
	DescribeState:     func(s any) string { return s.(held).String() },
}

// after returns the role's ownership state after operation g, and whether g is valid in state h.
func (h held) after(g Grant) (held, bool) {
	next := held{g.Generation, g.Epoch, g.Owner, false, h.removed}
	switch g.Kind {
	case Assign, Renew:
		if !h.at(g.Expected) || g.Generation < h.generation || g.Kind == Renew && h.owner != g.Owner || h.gone(g.Owner) {
			return h, false
		}
		if g.Epoch == 0 {
			next.epoch, next.above = g.Expected+1, true
			return next, g.Outcome == Unknown
		}
		return next, g.Epoch > g.Expected
	case Raise:
		return next, h.below(g.Generation, g.Epoch) || h == next
	case Release:
		next.owner = ""
		return next, h.at(g.Epoch) && h.owner == g.Owner && h.generation == g.Generation
	case Vacate:
		if h.owner == g.Owner {
			h.owner = ""
		}
		return h, true
	case Remove:
		return h.without(g.Owner), true
	}
	if g.Epoch == 0 { // Epoch 0 means that the read found that the role had never been granted, in any generation.
		return h, h == held{removed: h.removed}
	}
	return next, h.at(g.Epoch) && h.owner == g.Owner && h.generation == g.Generation
}
