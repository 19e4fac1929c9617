// The life of one role in this process, as one pure function: event in, new state and outputs out.

package cluster

import "github.com/forgeyard/forgeyard/fsm"

// lifecycle is everything that decides about one role here. It is a comparable
// value without clock or pointers, so that its whole state space can be explored.
type lifecycle struct {
	view      grant          // what the newest committed view says of the role
	confirmed bool           // the view is known to be current
	declined  pendingCommand // set when this process wants no grant: it closes or cannot run the role
	tree      grant          // the one actor tree here (Ours always true); zero when there is none
	phase     GuardState     // of tree: Granted, Fenced, Active, or Revoked while it ends
	taken     bool           // the actor system has been told of tree and owes a TreeEnded
	floor     fsm.Epoch      // highest epoch that was ever minted or declined here; it is never minted again
	pending   pendingCommand // the command that ends the spent epoch view.epoch
	proposal  proposalState  // the proposal for it
	alarmed   bool           // the exit was ordered
}

// grant is one role's assignment in the committed view.
type grant struct {
	epoch      fsm.Epoch
	generation fsm.Generation
	ours       bool // this node and this incarnation own it
}

// pendingCommand is the command that must be committed for a spent epoch.
type pendingCommand struct {
	kind         commandKind
	code, reason string // of a release
}

type commandKind uint8

const (
	commandNone    commandKind = iota
	commandBump                // BumpEpoch: this process can go on under a new epoch
	commandRelease             // ReleaseRole: it cannot
)

// proposalState is the newest proposal for a spent epoch.
type proposalState struct {
	epoch    fsm.Epoch
	kind     commandKind
	inFlight bool // in flight; otherwise it waits for the retry timer
}

type eventKind uint8

const (
	evView        eventKind = iota // grant: a newer view
	evConfirmed                    // the view is current
	evUnconfirmed                  // it can no longer be proved current
	evDecline                      // code, reason: give up and take no grant any more
	evTaken                        // epoch: the actor system learned of the tree
	evFenced                       // epoch: the database refused the epoch
	evUnknown                      // epoch: a write's outcome is unknown
	evRaised                       // epoch: the fence is raised
	evActive                       // epoch: reconciled
	evFailed                       // epoch, code, reason: cannot become or stay active
	evEnded                        // epoch: Terminated, and every loop goroutine has ended
	evOverdue                      // epoch: the tree did not end within the stop bound
	evCommitted                    // epoch: the proposal was committed
	evUncertain                    // epoch: the proposal failed, or nobody knows
	evRefused                      // epoch: the state machine refused the proposal
	evRetry                        // epoch: the back-off is over
)

type event struct {
	kind         eventKind
	grant        grant     // evView
	epoch        fsm.Epoch // all events about a tree or a proposal
	code, reason string
}

type outputKind uint8

const (
	outMint     outputKind = iota // make the guard of epoch; the tree becomes desired
	outFence                      // the guard may write
	outActivate                   // loops may work
	outRevoke                     // inactive, cancel, invalidate; cause says why
	outPoison                     // the tree is not desired any more
	outArmStop                    // evOverdue after the stop bound
	outSpent                      // the epoch is spent (trace)
	outPropose                    // propose the pending command for epoch
	outArmRetry                   // evRetry after the back-off
	outExit                       // alarm, and end the process
)

type output struct {
	kind    outputKind
	epoch   fsm.Epoch
	cause   cause          // outRevoke
	pending pendingCommand // outPropose
}

// cause says why a guard was revoked.
type cause uint8

const (
	causeMoved       cause = iota + 1 // the view gave the role away
	causeRegenerated                  // the cluster was recovered into another generation
	causeUnconfirmed
	causeFenced // the database refused the epoch
	causeUnknown
	causeGaveUp
	causeDied // the tree ended without being told to
	causeDeclined
)

// step is the role lifecycle. One row for each phase of the tree:
//
//	phase    event                     next     outputs                         epoch afterwards
//	-------- ------------------------- -------- ------------------------------- -----------------
//	none     view is ours above floor, granted  mint                            in use
//	         confirmed, not declined
//	granted  raised                    fenced   fence                           in use
//	granted, active                    active   activate                        in use
//	 fenced
//	live     view gives it elsewhere   ending   revoke, poison, arm stop        passed
//	live     unconfirmed, unknown      ending   revoke, poison, arm stop        spent: bump
//	fenced,  fenced                    ending   revoke, poison, arm stop        spent: bump
//	 active
//	granted  fenced                    ending   revoke, poison, arm stop        spent: release
//	live     failed, declined          ending   revoke, poison, arm stop        spent: release
//	live     ended                     none     revoke, poison                  spent: bump
//	ending   ended                     none     (mint, when the next is ours)
//	ending   overdue                   ending   exit
//	any      view is ours above floor, same                                     spent: release
//	         declined
//
// (live = granted, fenced or active.) Beside the tree, a spent epoch is one that
// the view still gives to this process though it may not be used any more:
//
//	unasked         → propose; in flight
//	in flight       committed, uncertain → wait, arm retry
//	in flight       refused              → wait, arm retry; a refused bump becomes a release
//	waiting         retry                → propose; in flight
//	any             the view has passed the epoch → nothing owed
//
// Invariants: an epoch is minted at most once, only from the current, confirmed
// view, and only when no tree exists; a revoke precedes its poison and the next
// mint; a command is proposed only for an epoch that no guard may use.
func step(s lifecycle, e event) (lifecycle, []output) {
	m := transition{lifecycle: s}
	m.apply(e)
	m.settle()
	return m.lifecycle, m.out
}

// transition holds the state and outputs of one step while it is computed.
type transition struct {
	lifecycle
	out []output
}

// apply handles the event; settle then applies the rules that hold after any event.
func (m *transition) apply(e event) {
	mine := m.live() && e.epoch == m.tree.epoch // the event speaks of the guard in use
	switch e.kind {
	case evTaken, evRaised, evActive, evFailed:
		m.taken = m.taken || mine
	}
	switch e.kind {
	case evView:
		m.view = e.grant
	case evConfirmed:
		m.confirmed = true
	case evUnconfirmed:
		m.confirmed = false
		if m.live() {
			m.spend(causeUnconfirmed, pendingCommand{kind: commandBump})
		}
	case evDecline:
		m.declined = pendingCommand{commandRelease, e.code, e.reason}
	case evFenced:
		if !mine {
			return
		}
		owed := pendingCommand{kind: commandBump}
		if m.phase == GuardGranted {
			// The fence row is ahead of this epoch or has another owner. Renewing would pass it, and hide lost
			// Raft state or a second fleet.
			owed = pendingCommand{commandRelease, ErrFenced.Code, "the database refused to raise the fence to this epoch"}
		}
		m.spend(causeFenced, owed)
	case evUnknown:
		if mine {
			m.spend(causeUnknown, pendingCommand{kind: commandBump})
		}
	case evRaised:
		if mine && m.phase == GuardGranted {
			m.phase = GuardFenced
			m.emit(output{kind: outFence, epoch: e.epoch})
		}
	case evActive:
		if mine && m.phase != GuardActive {
			m.phase = GuardActive
			m.emit(output{kind: outActivate, epoch: e.epoch})
		}
	case evFailed:
		if mine {
			m.spend(causeGaveUp, pendingCommand{commandRelease, e.code, e.reason})
		}
	case evEnded:
		if mine {
			m.spend(causeDied, pendingCommand{kind: commandBump})
		}
		if e.epoch == m.tree.epoch {
			m.forgetTree()
		}
	case evOverdue:
		if m.phase == GuardRevoked && e.epoch == m.tree.epoch && !m.alarmed {
			m.alarmed = true
			m.emit(output{kind: outExit, epoch: e.epoch})
		}
	case evCommitted, evUncertain, evRefused:
		if !m.proposal.inFlight || e.epoch != m.proposal.epoch {
			return
		}
		if e.kind == evRefused && m.proposal.kind == commandBump && m.pending.kind == commandBump {
			// The view has not passed the epoch, so the refusal is not lag: this member may not hold roles now.
			m.pending = pendingCommand{commandRelease, ErrNotRenewed.Code, ErrNotRenewed.Message}
		}
		m.proposal.inFlight = false
		m.emit(output{kind: outArmRetry, epoch: e.epoch})
	case evRetry:
		if m.spent() && !m.proposal.inFlight && e.epoch == m.proposal.epoch {
			m.propose()
		}
	}
}

// settle applies the rules that hold after any event.
func (m *transition) settle() {
	if m.live() && m.view != m.tree {
		if m.view.epoch == m.tree.epoch && m.view.ours {
			m.spend(causeRegenerated, pendingCommand{kind: commandBump})
		} else {
			m.revoke(causeMoved)
		}
	}
	if m.live() && m.declined.kind != commandNone {
		m.spend(causeDeclined, m.declined)
	}
	if m.phase == GuardRevoked && !m.taken {
		m.forgetTree() // nobody heard of this tree, so nobody will report its end
	}
	fresh := m.view.ours && m.view.epoch > m.floor
	switch {
	case fresh && m.declined.kind != commandNone:
		m.floor = m.view.epoch
	case fresh && m.confirmed && m.phase == GuardNone:
		m.floor, m.tree, m.phase = m.view.epoch, m.view, GuardGranted
		m.emit(output{kind: outMint, epoch: m.tree.epoch})
	}
	if !m.spent() {
		m.pending, m.proposal = pendingCommand{}, proposalState{}
		return
	}
	if m.declined.kind != commandNone {
		m.pending = m.declined
	}
	if m.pending.kind == commandNone {
		m.pending = pendingCommand{kind: commandBump}
	}
	if m.proposal.epoch != m.view.epoch {
		m.propose()
	}
}

// live reports whether a guard is in use.
func (s lifecycle) live() bool { return s.phase >= GuardGranted && s.phase <= GuardActive }

// wanted is the epoch whose tree should run; 0 for none.
func (s lifecycle) wanted() fsm.Epoch {
	if !s.live() {
		return 0
	}
	return s.tree.epoch
}

// spent reports whether the view still gives this process an epoch it may not use any more.
func (s lifecycle) spent() bool {
	return s.view.ours && s.view.epoch <= s.floor && !(s.live() && s.tree == s.view)
}

// spend revokes the current guard although the view still grants it.
func (m *transition) spend(c cause, owed pendingCommand) {
	m.pending = owed
	m.revoke(c)
	m.emit(output{kind: outSpent, epoch: m.tree.epoch})
}

func (m *transition) revoke(c cause) {
	m.phase = GuardRevoked
	m.emit(output{kind: outRevoke, epoch: m.tree.epoch, cause: c})
	m.emit(output{kind: outPoison, epoch: m.tree.epoch})
	if m.taken {
		m.emit(output{kind: outArmStop, epoch: m.tree.epoch})
	}
}

// forgetTree forgets the tree after its end.
func (m *transition) forgetTree() { m.tree, m.phase, m.taken = grant{}, GuardNone, false }

func (m *transition) propose() {
	m.proposal = proposalState{epoch: m.view.epoch, kind: m.pending.kind, inFlight: true}
	m.emit(output{kind: outPropose, epoch: m.view.epoch, pending: m.pending})
}

func (m *transition) emit(o output) { m.out = append(m.out, o) }
