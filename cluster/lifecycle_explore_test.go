// This file explores every state of the role lifecycle that any sequence of events can reach, and checks its
// invariants.

package cluster

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// world is one state that the model checker explores. It combines a role's state machine with models of the
// committed grant, the actor system, the pending proposals and the timers. Values can be compared with ==.
type world struct {
	s         lifecycle
	committed grant
	guard     fsm.Epoch // the epoch whose guard may be used now
	minted    fsm.Epoch // the last epoch for which a guard was created
	desired   fsm.Epoch // the epoch of the role instance that the actor system should run
	tree      fsm.Epoch // the epoch of the role instance that the actor system is running
	dying     bool      // whether the running role instance has been told to stop
	calls     [2]call
	retry     fsm.Epoch // the epoch for which a retry is scheduled
	stop      fsm.Epoch // the epoch whose stop timer is set
	exited    bool
}

// call is a proposal in flight. It may still be applied after its caller has been told that it failed.
type call struct {
	epoch  fsm.Epoch
	kind   commandKind
	waited bool // whether the caller is still waiting for the result
}

// edge is a transition between two states of the explored model.
type edge struct {
	name string
	kind edgeKind
	next world
}

// edgeKind says under which assumptions a transition of the model is guaranteed to happen eventually.
type edgeKind uint8

const (
	hostile    edgeKind = iota // the transition may happen, but is never guaranteed
	fair                       // a transition that must eventually happen if it stays possible
	renewing                   // the transition happens eventually if the cluster renews this member's epochs
	unrenewing                 // the transition happens eventually if the cluster refuses to renew this member's epochs
)

type stepFunc func(lifecycle, event) (lifecycle, []output)

type explorer struct {
	step       stepFunc
	recoveries bool // whether the explored events include disaster recovery
	late       bool // whether a proposal can be applied after its caller has given up
}

// feed passes one event to the lifecycle, and checks and applies each of its outputs.
func (x explorer) feed(w world, e event) (world, error) {
	var out []output
	w.s, out = x.step(w.s, e)
	for _, o := range out {
		if err := w.play(o); err != nil {
			return w, fmt.Errorf("%w (output %+v)", err, o)
		}
	}
	return w, nil
}

func (w *world) play(o output) error {
	switch o.kind {
	case outMint:
		switch {
		case w.tree != 0:
			return fmt.Errorf("minted while tree %d exists", w.tree)
		case w.guard != 0:
			return fmt.Errorf("minted while guard %d is in use", w.guard)
		case !w.s.view.ours || w.s.view.epoch != o.epoch:
			return fmt.Errorf("minted what the view does not give")
		case !w.s.confirmed:
			return fmt.Errorf("minted under an unconfirmed view")
		case o.epoch <= w.minted:
			return fmt.Errorf("minted an epoch again")
		}
		w.guard, w.minted, w.desired = o.epoch, o.epoch, o.epoch
	case outFence, outActivate:
		if w.guard != o.epoch {
			return fmt.Errorf("promoted a guard that is not in use")
		}
	case outRevoke:
		if w.guard != o.epoch {
			return fmt.Errorf("revoked a guard that is not in use")
		}
		w.guard = 0
	case outPoison:
		if w.guard != 0 {
			return fmt.Errorf("poisoned before the guard was revoked")
		}
		w.desired, w.dying = 0, w.tree != 0
	case outArmStop:
		w.stop = o.epoch
	case outPropose:
		if w.guard == o.epoch || !w.s.view.ours || w.s.view.epoch != o.epoch {
			return fmt.Errorf("proposed to end an epoch that is not spent")
		}
		w.start(call{o.epoch, o.pending.kind, true})
	case outArmRetry:
		w.retry = o.epoch
	case outExit:
		if w.tree == 0 {
			return fmt.Errorf("exit for a tree that has ended")
		}
		w.exited = true
	}
	return nil
}

// start adds c to the calls in flight. The model tracks only two, so the oldest is dropped and never gets a result.
func (w *world) start(c call) {
	w.calls[1] = w.calls[0]
	w.calls[0] = c
}

// edges returns every transition that the model can take from state w.
func (x explorer) edges(w world) ([]edge, error) {
	if w.exited {
		return nil, nil
	}
	var all []edge
	var firstErr error
	add := func(kind edgeKind, name string, w world, events ...event) {
		for _, e := range events {
			var err error
			if w, err = x.feed(w, e); err != nil && firstErr == nil {
				firstErr = fmt.Errorf("%s: %w", name, err)
			}
		}
		all = append(all, edge{name, kind, w.canonical()})
	}

	// Add the transitions in which other nodes change the committed state.
	fresh := w.committed
	fresh.epoch++
	fresh.ours = true
	add(hostile, "leader assigns the role here", w.with(fresh))
	fresh.ours = false
	add(hostile, "leader assigns the role elsewhere", w.with(fresh))
	vacant := w.committed
	vacant.ours = false
	add(hostile, "leader vacates the role", w.with(vacant))
	if x.recoveries {
		recovered := w.committed
		recovered.generation++
		add(hostile, "the cluster is recovered", w.with(recovered))
	}

	// The following transitions model this node receiving a new view, or a confirmation that its view is current.
	add(fair, "view arrives", w, event{kind: evView, grant: w.committed})
	add(fair, "confirmed", w, event{kind: evConfirmed})
	add(hostile, "unconfirmed", w, event{kind: evUnconfirmed})
	add(hostile, "declines", w, event{kind: evDecline, code: "D", reason: "closing"})

	// The following transitions model the actor system as it starts and stops role instances.
	if w.desired != 0 && w.tree == 0 {
		n := w
		n.tree, n.dying = w.desired, false
		add(fair, "tree starts", n, event{kind: evTaken, epoch: w.desired})
	}
	if w.tree != 0 {
		add(fair, "fence raised", w, event{kind: evRaised, epoch: w.tree})
		add(fair, "reconciled", w, event{kind: evActive, epoch: w.tree})
		add(hostile, "FENCED", w, event{kind: evFenced, epoch: w.tree})
		add(hostile, "outcome unknown", w, event{kind: evUnknown, epoch: w.tree})
		add(hostile, "gives up", w, event{kind: evFailed, epoch: w.tree, code: "F", reason: "budget"})
		n := w
		n.tree, n.dying = 0, false
		if w.dying {
			add(fair, "tree ends", n, event{kind: evEnded, epoch: w.tree})
		} else {
			add(hostile, "tree dies", n, event{kind: evEnded, epoch: w.tree})
		}
	}

	// Add a transition for each pending timer that can fire.
	if w.retry != 0 {
		n := w
		n.retry = 0
		add(fair, "retry", n, event{kind: evRetry, epoch: w.retry})
	}
	if w.stop != 0 {
		n := w
		n.stop = 0
		add(hostile, "stop bound", n, event{kind: evOverdue, epoch: w.stop})
	}
	x.callEdges(w, add)
	return all, firstErr
}

// callEdges adds a state transition for each possible result of each Raft proposal in flight.
func (x explorer) callEdges(w world, add func(edgeKind, string, world, ...event)) {
	for i, c := range w.calls {
		if c.epoch == 0 {
			continue
		}
		done := w
		done.calls[i] = call{}
		lost := done
		if x.late {
			lost = w
			lost.calls[i].waited = false
		}
		possible := w.committed.ours && w.committed.epoch == c.epoch
		applied := done
		if c.kind == commandBump {
			applied.committed.epoch++
		} else {
			applied.committed.ours = false
		}
		switch {
		case !c.waited:
			add(hostile, "late proposal is lost", done)
			if possible {
				add(hostile, "late proposal is applied", applied)
			}
			continue
		case possible && c.kind == commandBump:
			add(renewing, "bump committed", applied, event{kind: evCommitted, epoch: c.epoch})
			add(unrenewing, "bump refused", done, event{kind: evRefused, epoch: c.epoch})
			add(hostile, "bump committed, answer lost", applied, event{kind: evUncertain, epoch: c.epoch})
		case possible:
			add(fair, "release committed", applied, event{kind: evCommitted, epoch: c.epoch})
			add(hostile, "release committed, answer lost", applied, event{kind: evUncertain, epoch: c.epoch})
		default:
			add(fair, "proposal refused", done, event{kind: evRefused, epoch: c.epoch})
			add(fair, "proposal answered from the replay window", done, event{kind: evCommitted, epoch: c.epoch})
		}
		add(hostile, "proposal fails, perhaps still under way", lost, event{kind: evUncertain, epoch: c.epoch})
	}
}

func (w world) with(committed grant) world {
	w.committed = committed
	return w
}

// settled reports whether the role is in a stable state: it is active here under the committed epoch, or it is not
// assigned here.
func (w world) settled() bool {
	if !w.committed.ours {
		return w.tree == 0 && w.guard == 0
	}
	return w.guard == w.committed.epoch && w.tree == w.guard && w.s.phase == GuardActive
}

// canonical replaces epochs and generations by their ranks. Only their order matters, so this reduces an unbounded
// history to a finite number of states.
func (w world) canonical() world {
	epochs := []*fsm.Epoch{
		&w.s.view.epoch, &w.s.instance.epoch, &w.s.highestEpoch, &w.s.proposal.epoch, &w.committed.epoch, &w.guard,
		&w.minted, &w.desired, &w.tree, &w.calls[0].epoch, &w.calls[1].epoch, &w.retry, &w.stop,
	}
	rank(epochs)
	rank([]*fsm.Generation{&w.s.view.generation, &w.s.instance.generation, &w.committed.generation})
	if w.calls[0].epoch < w.calls[1].epoch {
		w.calls[0], w.calls[1] = w.calls[1], w.calls[0]
	}
	return w
}

func rank[T ~uint64](values []*T) {
	var distinct []T
	for _, v := range values {
		if *v != 0 {
			distinct = append(distinct, *v)
		}
	}
	slices.Sort(distinct)
	distinct = slices.Compact(distinct)
	for _, v := range values {
		if *v != 0 {
			at, _ := slices.BinarySearch(distinct, *v)
			*v = T(at + 1)
		}
	}
}

// space is the explored state space as a graph.
type space struct {
	worlds []world
	ids    map[world]int
	from   []int    // the state from which each state was first reached
	by     []string // the name of the edge by which each state was first reached
	back   [][]arc  // reversed edges
}

type arc struct {
	from int
	kind edgeKind
}

func (sp *space) path(id int) string {
	var names []string
	for ; id > 0; id = sp.from[id] {
		names = append(names, sp.by[id])
	}
	slices.Reverse(names)
	return strings.Join(names, " → ")
}

// explore visits every reachable state, and returns an error for the first violated invariant.
func (x explorer) explore() (*space, error) {
	start := world{committed: grant{epoch: 1, generation: 1}}
	sp := &space{worlds: []world{start}, ids: map[world]int{start: 0}, from: []int{0}, by: []string{""}, back: [][]arc{nil}}
	for at := 0; at < len(sp.worlds); at++ {
		edges, err := x.edges(sp.worlds[at])
		if err != nil {
			return sp, fmt.Errorf("%w after %s", err, sp.path(at))
		}
		for _, e := range edges {
			id, known := sp.ids[e.next]
			if !known {
				id = len(sp.worlds)
				sp.ids[e.next] = id
				sp.worlds = append(sp.worlds, e.next)
				sp.from, sp.by, sp.back = append(sp.from, at), append(sp.by, e.name), append(sp.back, nil)
			}
			sp.back[id] = append(sp.back[id], arc{at, e.kind})
		}
	}
	return sp, nil
}

// stuck returns an error if the model has a state from which no stable state can be reached. It searches
// only along the "cooperative" kinds of transition, in which the rest of the system behaves correctly.
func (sp *space) stuck(cooperative ...edgeKind) error {
	reached := make([]bool, len(sp.worlds))
	var queue []int
	for id, w := range sp.worlds {
		if w.settled() || w.exited {
			reached[id] = true
			queue = append(queue, id)
		}
	}
	for len(queue) > 0 {
		at := queue[0]
		queue = queue[1:]
		for _, a := range sp.back[at] {
			if !reached[a.from] && slices.Contains(cooperative, a.kind) {
				reached[a.from] = true
				queue = append(queue, a.from)
			}
		}
	}
	for id, ok := range reached {
		if !ok {
			return fmt.Errorf("no way out of %+v, reached by %s", sp.worlds[id], sp.path(id))
		}
	}
	return nil
}

// check explores the lifecycle, and returns the number of states and the first violation.
//
// It proves that exactly one command is committed to renew or release an epoch that may no longer be used (a spent
// epoch). There is at least one, because no state is stuck even if the leader never helps. There is at most one,
// because every proposal names the spent epoch and committing it supersedes that epoch.
func (x explorer) check() (int, error) {
	sp, err := x.explore()
	if err == nil {
		err = sp.stuck(fair, renewing)
	}
	if err == nil {
		err = sp.stuck(fair, unrenewing)
	}
	return len(sp.worlds), err
}

func TestLifecycleInvariantsHoldInEveryReachableState(t *testing.T) {
	sample.Long(t)
	for name, x := range map[string]explorer{
		"late proposals": {step: step, late: true},
		"recoveries":     {step: step, recoveries: true},
	} {
		t.Run(name, func(t *testing.T) {
			n, err := x.check()
			require.NoError(t, err)
			t.Logf("explored %d states", n)
			require.Greater(t, n, 20_000, "the environment must be able to reach more")
		})
	}
}
