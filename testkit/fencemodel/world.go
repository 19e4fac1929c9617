// This file defines the model's state and its transitions.

package fencemodel

import "fmt"

const (
	maxOwners = 3
	perOwner  = 2 // Each role owner has up to two database sessions: the current one, and an old one that survives on the server after a lost connection.
)

// task is the kind of transaction that a modelled session runs.
type task uint8

const (
	idle task = iota
	raising
	mutating
)

// session models one PostgreSQL server process. It keeps running even after its client, a role owner, has disconnected.
type session struct {
	task   task
	pc     uint8 // the next step
	snap   uint8 // the fence's value in the session's MVCC snapshot
	lock   Op    // the lock that the session holds; Snap means none
	heard  bool  // the session's client is still connected and waits for the result
	fence  bool  // whether the session has written the fence row
	wrote  bool  // whether the session has written rows that the fence protects
	told   bool  // the role owner that uses this session believes that the write has committed
	placed bool  // its writes are committed
}

// owner is a process that owns the role. Owner n has epoch n, for n from 1 to 3.
type owner struct {
	done uint8 // done counts the owner's completed steps. The first step writes its epoch to the fence, and each later step is one write of data.
	gone bool  // gone is true once the owner has stopped. It crashed, was FENCED, could not learn the outcome of a write, or finished.
}

// world is one state of the model. It is comparable, and equal worlds have the same successors.
type world struct {
	owners   [maxOwners]owner
	sessions [maxOwners][perOwner]session
	fence    uint8 // the epoch in the committed fence row
	high     uint8 // the highest epoch ever committed to the fence row
	crashes  uint8 // how many more crashes the bounds allow
	losses   uint8
	restarts uint8

	orders        orders
	agent         agent
	agentRestarts uint8
}

// move is one state transition.
type move struct {
	kind  moveKind
	owner uint8 // the role owner that makes this transition
	of    uint8 // the role owner whose database session this transition terminates
	done  uint8 // the progress of the owner whose session is terminated; see owner.done
	task  task
	op    Op // the operation, if this transition is a step of a transaction

	epoch, lease uint8 // set if this transition concerns a job offer
	agentOp      AgentOp
	refused      bool // the agent refused the job offer

	seen event
	bad  string // the safety property that this transition violates, if any
	next world
}

type moveKind uint8

const (
	steps moveKind = iota
	stopsFenced
	stands // an attempt to raise the fence finds it already at this epoch or above
	sends
	crashes
	loses
	ends
	rollsBack
	databaseRestarts
	arrives // a job offer reaches the agent
	agentSteps
	agentRestarts
)

// String describes the state transition. It is used only to print counterexamples.
func (m move) String() string {
	if m.kind >= arrives {
		return m.agentName()
	}
	who, what := fmt.Sprintf("owner %d", m.owner+1), "its raise"
	if m.task == mutating {
		what = fmt.Sprintf("its mutation %d", m.done)
	}
	switch m.kind {
	case steps:
		return fmt.Sprintf("%s: %s %s", who, what, m.op)
	case stopsFenced:
		return fmt.Sprintf("%s: %s %s, FENCED", who, what, m.op)
	case stands:
		return fmt.Sprintf("%s: %s %s, the fence stands", who, what, m.op)
	case sends:
		return fmt.Sprintf("%s sends %s", who, what)
	case crashes:
		return who + " crashes"
	case loses:
		return fmt.Sprintf("%s loses the connection of %s", who, what)
	case ends:
		return fmt.Sprintf("the raise of %s ends the session of owner %d", who, m.of+1)
	case rollsBack:
		return fmt.Sprintf("the abandoned session of %s rolls back", who)
	}
	return "the database restarts"
}

// event is the kind of a state transition. The model checker uses it to confirm that it has covered the interesting cases.
type event uint8

const (
	other event = iota
	raised
	mutated
	fenced
	ended // raising the fence has terminated a database session
	crashed
	lost
	restarted
	started // the agent started a job
	older   // a job offer was refused because its epoch is too old
	again   // a job offer was refused because its lease was started already
	agentRestarted
	events
)

var eventNames = [...]string{"", "raises", "mutations", "FENCED", "sessions ended by a raise", "crashes", "lost replies", "restarts of the database",
	"jobs started", "orders of an older epoch", "orders repeated", "restarts of the agent"}

// machine is the state machine of one protocol, limited by the bounds of the exploration.
type machine struct {
	protocol Protocol
	bounds   Bounds
}

func (m machine) program(t task) []Op {
	if t == raising {
		return m.protocol.Raise
	}
	return m.protocol.Mutate
}

// moves lists the state transitions that are possible in w.
func (m machine) moves(w *world, add func(*move)) {
	for i := range m.bounds.Owners {
		m.ownerMoves(w, i, add)
		for j := range w.sessions[i] {
			if w.sessions[i][j].task != idle {
				m.sessionMoves(w, i, j, add)
			}
		}
	}
	if m.bounds.Agent {
		m.agentMoves(w, add)
	}
	if w.restarts > 0 {
		mv := move{kind: databaseRestarts, seen: restarted, next: *w}
		mv.next.restarts--
		for i := range m.bounds.Owners {
			for j := range mv.next.sessions[i] {
				if mv.next.sessions[i][j].task != idle {
					mv.abort(i, j)
				}
			}
		}
		add(&mv)
	}
}

// ownerMoves lists a role owner's possible state transitions. It may send its next transaction, crash, or lose the connection to its database session.
func (m machine) ownerMoves(w *world, i int, add func(*move)) {
	o, s := w.owners[i], w.sessions[i][0]
	if o.gone {
		return
	}
	mv := move{owner: uint8(i), done: o.done, task: s.task, next: *w}
	if w.crashes > 0 {
		mv := mv
		mv.kind, mv.seen = crashes, crashed
		mv.next.crashes--
		mv.next.owners[i].gone = true
		mv.next.sessions[i][0].heard = false
		add(&mv)
	}
	switch {
	case s.task == idle:
		mv.kind, mv.task = sends, mutating
		if o.done == 0 {
			mv.task = raising
		}
		mv.next.sessions[i][0] = session{task: mv.task, heard: true}
		add(&mv)
	case w.losses > 0 && w.sessions[i][1].task == idle:
		mv.kind, mv.seen = loses, lost
		mv.next.losses--
		s.heard = false
		mv.next.sessions[i][0], mv.next.sessions[i][1] = session{}, s
		// The role's owner has lost its database connection. If it was writing its epoch to the fence, it retries on a new
		// connection. If it was writing data, it cannot know whether the write committed, so it must give up its epoch.
		mv.next.owners[i].gone = s.task == mutating
		add(&mv)
	}
}

// sessionMoves lists a database session's possible state transitions. It may take its next step, be terminated by a new owner that waits for its lock, or
// notice that its owner has disconnected.
func (m machine) sessionMoves(w *world, i, j int, add func(*move)) {
	s := w.sessions[i][j]
	if wait := lockOf(m.program(s.task)[s.pc]); wait != Snap && !m.free(w, i, j, wait, add) {
		return
	}
	mv := move{owner: uint8(i), done: w.owners[i].done, task: s.task, next: *w}
	if !s.heard && !s.placed {
		mv := mv
		mv.kind = rollsBack
		mv.abort(i, j)
		add(&mv)
	}
	m.step(&mv, i, j)
	add(&mv)
}

// free reports whether no other session holds a conflicting lock. It also adds the transitions in which a session that
// waits to raise the fence terminates a holder of the shared lock. Terminating a session does not undo its commits.
func (m machine) free(w *world, i, j int, wait Op, add func(*move)) bool {
	free := true
	for a := range m.bounds.Owners {
		for b, other := range w.sessions[a] {
			if a == i && b == j || !conflicts(other.lock, wait) {
				continue
			}
			free = false
			if wait == LockExclusive && other.lock == LockShared && !other.placed {
				mv := move{kind: ends, owner: uint8(i), of: uint8(a), task: raising, seen: ended, next: *w}
				mv.abort(a, b)
				add(&mv)
			}
		}
	}
	return free
}

// step runs a session's next step, and any following steps that other sessions cannot observe.
func (m machine) step(mv *move, i, j int) {
	w := &mv.next
	s := &w.sessions[i][j]
	program, epoch := m.program(s.task), uint8(i+1)
	mv.kind, mv.op = steps, program[s.pc]
	for taken := false; int(s.pc) < len(program) && (!taken || program[s.pc].silent()); taken = true {
		op := program[s.pc]
		s.pc++
		switch op {
		case Snap, Latest:
			s.snap = w.fence
		case LockShared, LockExclusive, RowKeyShare, RowShare, RowUpdate:
			s.lock = op
		case Check:
			if s.snap != epoch {
				mv.kind, mv.seen = stopsFenced, fenced
				m.answer(w, i, j, false)
				return
			}
		case CheckUp:
			if s.snap >= epoch {
				mv.kind = stands
				if s.snap > epoch {
					mv.seen = fenced
				}
				m.answer(w, i, j, s.snap == epoch)
				return
			}
		case PutFence:
			s.fence = true
		case Write:
			s.wrote = true
		case Commit:
			mv.commit(s, epoch)
			if s.wrote && m.bounds.Agent {
				w.orders.send(i, w.owners[i].done)
			}
		case Release:
			s.lock = Snap
		case Tell:
			s.told = true
		}
	}
	if int(s.pc) == len(program) {
		m.answer(w, i, j, true)
	}
}

// commit makes a database session's writes visible, and records any invariant that they violate.
func (mv *move) commit(s *session, epoch uint8) {
	w := &mv.next
	if s.fence {
		mv.seen = raised
		if epoch < w.high {
			mv.bad = fmt.Sprintf("the fence goes down from epoch %d to %d", w.high, epoch)
		}
		w.fence, w.high = epoch, max(w.high, epoch)
	}
	if s.wrote {
		mv.seen = mutated
		if epoch < w.high {
			mv.bad = fmt.Sprintf("a mutation of epoch %d commits after the fence was raised to %d", epoch, w.high)
		}
	}
	s.placed = s.fence || s.wrote
}

// answer finishes the transaction of role owner i in its database session j. The owner sees the result only if it is still connected.
func (m machine) answer(w *world, i, j int, ok bool) {
	heard := w.sessions[i][j].heard
	w.sessions[i][j] = session{}
	if !heard {
		return
	}
	o := &w.owners[i]
	if !ok {
		o.gone = true
		return
	}
	o.done++
	o.gone = int(o.done) > m.bounds.Mutations
}

// abort terminates a session at any step. Its committed writes stay.
func (mv *move) abort(i, j int) {
	s := mv.next.sessions[i][j]
	if s.told && !s.placed {
		mv.bad = fmt.Sprintf("epoch %d was told that a mutation is done which is rolled back", i+1)
	}
	mv.next.sessions[i][j] = session{}
	if s.heard && s.task == mutating {
		mv.next.owners[i].gone = true // The owner gives up its epoch, because it does not know the transaction's outcome.
	}
}

// lockOf returns the lock that a step waits for, or Snap if it needs none.
func lockOf(op Op) Op {
	switch op {
	case LockShared, LockExclusive, RowKeyShare, RowShare, RowUpdate:
		return op
	}
	return Snap
}

// conflicts reports whether two lock modes conflict, according to PostgreSQL's tables of lock modes.
func conflicts(held, wanted Op) bool {
	switch wanted {
	case LockShared:
		return held == LockExclusive
	case LockExclusive:
		return held == LockShared || held == LockExclusive
	case RowShare:
		return held == RowUpdate
	case RowUpdate:
		return held == RowShare || held == RowUpdate
	}
	return false
}
