// This file explores all reachable states breadth first, so that a counterexample is as short as possible.

package fencemodel

import (
	"fmt"
	"slices"
	"strings"
)

// Bounds limits the numbers of operations and faults, so that the model is finite.
type Bounds struct {
	Owners    int // the number of role owners, from 1 to 3; owner n has epoch n, and each believes from the start that it owns the role
	Mutations int // the number of write transactions that each owner runs, one after the other
	Crashes   int // the number of times that an owner may crash; its database sessions keep running
	Losses    int // the number of database connections that may be lost; their sessions keep running
	Restarts  int // database restarts

	Agent         bool // whether to model an agent; Mutations must then be at most 2
	AgentRestarts int
}

// Result is what an exploration found.
type Result struct {
	States     int
	Depth      int            // the greatest distance from the initial state, in state transitions
	Seen       map[string]int // how often each notable kind of state transition occurred, which shows that the exploration was not trivial
	Violation  string         // empty when every reachable state is safe
	Trace      []string       // the state transitions that lead to the violation
	Interfered bool           // whether an epoch was ever raised while an older owner had a transaction open
}

// String formats the result, with one line for each state transition of the counterexample.
func (r Result) String() string {
	if r.Violation == "" {
		return fmt.Sprintf("%d states, depth %d, no violation; %v", r.States, r.Depth, r.Seen)
	}
	var b strings.Builder
	fmt.Fprintf(&b, "%s, found after %d states:", r.Violation, r.States)
	for i, what := range r.Trace {
		fmt.Fprintf(&b, "\n  %2d. %s", i+1, what)
	}
	return b.String()
}

// Explore visits every state that the protocol can reach within the bounds, and stops at the first violated invariant. The invariants
// are: (1) Once the fence has a new epoch, no write with an older epoch commits. (2) The fence's epoch never decreases. (3) A write
// that was reported as committed is never rolled back. (4) The agent never accepts or starts a lease whose epoch is below the highest
// that it has seen. (5) It never starts a lease twice. (6) There is no deadlock while a role's owner has work left.
func Explore(p Protocol, b Bounds) Result {
	m := machine{protocol: p, bounds: b}
	var start world
	start.crashes, start.losses, start.restarts = uint8(b.Crashes), uint8(b.Losses), uint8(b.Restarts)
	start.agentRestarts = uint8(b.AgentRestarts)
	x := exploration{ids: map[world]int32{start: 0}, worlds: []world{start}, from: []int32{-1}, depth: []int16{0}}
	var counts [events]int
	r := Result{Seen: map[string]int{}}
	for at := 0; at < len(x.worlds) && r.Violation == ""; at++ {
		any, w := false, x.worlds[at]
		m.moves(&w, func(mv *move) {
			any = any || mv.kind < arrives // A job offer can always arrive, so that does not count as progress when looking for deadlocks.
			counts[mv.seen]++
			if mv.bad != "" && r.Violation == "" {
				r.Violation, r.Trace = mv.bad, append(x.trace(m, int32(at)), mv.String())
			}
			r.Interfered = r.Interfered || mv.seen == raised && w.older(mv.next.high)
			x.visit(mv.next, int32(at))
		})
		if !any && !w.finished(b.Owners) {
			r.Violation, r.Trace = "nothing can happen any more", x.trace(m, int32(at))
		}
	}
	for e := other + 1; e < events; e++ {
		r.Seen[eventNames[e]] = counts[e]
	}
	r.States, r.Depth = len(x.worlds), int(slices.Max(x.depth))
	return r
}

// older reports whether a mutation of an epoch below e is in progress.
func (w world) older(e uint8) bool {
	for i := range w.sessions {
		for _, s := range w.sessions[i] {
			if s.task == mutating && uint8(i+1) < e {
				return true
			}
		}
	}
	return false
}

func (w world) finished(owners int) bool {
	for i := range owners {
		if !w.owners[i].gone {
			return false
		}
	}
	return true
}

type exploration struct {
	ids    map[world]int32
	worlds []world
	from   []int32
	depth  []int16
}

func (x *exploration) visit(w world, from int32) {
	if _, known := x.ids[w]; known {
		return
	}
	x.ids[w] = int32(len(x.worlds))
	x.worlds, x.from, x.depth = append(x.worlds, w), append(x.from, from), append(x.depth, x.depth[from]+1)
}

// trace returns the names of the state transitions on the shortest path to a state.
func (x *exploration) trace(m machine, id int32) (names []string) {
	for ; x.from[id] >= 0; id = x.from[id] {
		found := false
		m.moves(&x.worlds[x.from[id]], func(mv *move) {
			if !found && mv.next == x.worlds[id] {
				found = true
				names = append(names, mv.String())
			}
		})
	}
	slices.Reverse(names)
	return names
}
