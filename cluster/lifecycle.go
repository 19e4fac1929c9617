// This file defines the lifecycle of one role in this process as a pure function from a state and an event to a new
// state and outputs.

package cluster

import "github.com/forgeyard/forgeyard/fsm"

// lifecycle is the state of this process's state machine for one role. It is comparable and contains
// no clock or pointer, so a test can explore all of its reachable values.
type lifecycle struct {
	view      grant // the role's assignment in the newest committed view
	confirmed bool  // whether the view is known to be current
	// declined is the command to propose in response to any grant. It is set only if this process is closing or cannot run the role.
	declined pendingCommand
	instance grant      // the grant of the role instance in this process, or zero if there is none
	phase    GuardState // the role instance's state; GuardRevoked while it is stopping
	// taken is true once the actor system has been told to run the role instance. The actor system must then eventually report TreeEnded.
	taken bool
	// highestEpoch is the highest epoch that this process has used or declined. No guard is ever created again for this epoch or a lower one.
	highestEpoch fsm.Epoch
	// pending is the Raft command to propose once this process may no longer use view.epoch. It either renews the grant or gives it up.
	pending     pendingCommand
	proposal    proposalState // the progress of proposing the pending command to Raft
	exitOrdered bool          // whether the process has already been told to exit because the role instance hangs
}

// grant is one role's assignment in the committed view.
type grant struct {
	epoch      fsm.Epoch
	generation fsm.Generation
	ours       bool // whether this incarnation of this node is the owner
}

// pendingCommand is the Raft command that this process still has to propose after it has stopped using an
// epoch. Until the command is committed, the view shows the role as granted to this process under that epoch.
type pendingCommand struct {
	kind         commandKind
	code, reason string // set only for commandRelease
}

type commandKind uint8

const (
	commandNone    commandKind = iota
	commandBump                // BumpEpoch: this process continues under a new epoch
	commandRelease             // ReleaseRole: this process gives up the role
)

// proposalState tracks the latest Raft proposal that was made because a role's epoch became unusable.
// The proposal either renews the role or gives it up.
type proposalState struct {
	epoch    fsm.Epoch
	kind     commandKind
	inFlight bool // false while the proposal waits for the retry timer
}

type eventKind uint8

const (
	evView        eventKind = iota // a newer view has arrived; event.grant holds the role's assignment
	evConfirmed                    // the view has been confirmed as current
	evUnconfirmed                  // the view's confirmation has expired
	evDecline                      // this process gives up the role and refuses further grants; event.code and event.reason say why
	evTaken                        // the actor system has been told about the role instance
	evFenced                       // the database refused the epoch
	evUnknown                      // the outcome of a write is unknown
	evRaised                       // the database has accepted the epoch as the only one that may write
	evActive                       // reconciliation has succeeded
	evFailed                       // the instance cannot become or stay active; event.code and event.reason say why
	evEnded                        // the instance's actors have terminated and its loops have returned
	evOverdue                      // the instance did not stop within the stop timeout
	evCommitted                    // the proposal was committed
	evUncertain                    // the proposal failed, or its outcome is unknown
	evRefused                      // the state machine refused the proposal
	evRetry                        // the proposal's backoff has elapsed
)

type event struct {
	kind         eventKind
	grant        grant     // set only for evView
	epoch        fsm.Epoch // set for all events about an instance or a proposal
	code, reason string
}

type outputKind uint8

const (
	outMint     outputKind = iota // create the epoch's guard, and request the start of its role instance
	outFence                      // mark the guard as fenced, which allows database writes
	outActivate                   // let the loops run
	outRevoke                     // mark the guard inactive, cancel its context and invalidate its epoch
	outPoison                     // ask for the role instance to be stopped
	outArmStop                    // start the stop timeout, which sends the event evOverdue if it expires
	outSpent                      // outSpent emits a trace event: this process still holds the grant, but may no longer use its epoch.
	outPropose                    // propose the pending command
	outArmRetry                   // schedule evRetry after the backoff
	outExit                       // log an error and exit the process
)

type output struct {
	kind    outputKind
	epoch   fsm.Epoch
	cause   cause          // why the guard is revoked, if kind is outRevoke
	pending pendingCommand // the Raft command to propose, if kind is outPropose
}

// cause is the reason why a guard was revoked.
type cause uint8

const (
	causeMoved       cause = iota + 1 // the view assigned the role to another owner or epoch
	causeRegenerated                  // disaster recovery has raised the cluster's generation
	causeUnconfirmed
	causeFenced // the database refused the epoch
	causeUnknown
	causeGaveUp
	causeDied // the instance stopped without being told to
	causeDeclined
)

// step returns the state that follows s after the event e, and the actions to take. The table shows the transitions by
// the phase of the role instance, where "live" stands for granted, fenced or active. The phase "fenced" may write,
// whereas the event "fenced" is a refused write. To mint is to create a guard, to poison is to ask an instance to stop,
// and a spent epoch is one that is still assigned here but may no longer be used.
//
//	phase            event                                next      outputs                   the epoch is then
//	none             a new epoch is ours, the view is     granted   mint                      in use
//	                 confirmed, and we do not decline
//	granted          raised                               fenced    fence                     in use
//	granted, fenced  active                               active    activate                  in use
//	live             the view assigns another epoch       stopping  revoke, poison, arm stop  superseded
//	live             unconfirmed, unknown                 stopping  revoke, poison, arm stop  spent: bump
//	fenced, active   fenced                               stopping  revoke, poison, arm stop  spent: bump
//	granted          fenced                               stopping  revoke, poison, arm stop  spent: release
//	live             failed, declined                     stopping  revoke, poison, arm stop  spent: release
//	live             ended                                none      revoke, poison            spent: bump
//	stopping         ended                                none      mint, if a new epoch is ours
//	stopping         overdue                              stopping  exit
//	any              a new epoch is ours, but we decline  the same                            spent: release
//
// The proposal for a spent epoch has its own transitions, which are independent of the instance:
//
//	proposal   event                             effect
//	none                                         propose
//	in flight  committed, uncertain              wait, arm retry
//	in flight  refused                           wait, arm retry; a refused bump becomes a release
//	waiting    retry                             propose
//	any        the view has superseded the epoch forget the proposal
//
// Three invariants hold. An epoch is minted at most once, only from the current confirmed view, and only while no
// instance exists. A guard is revoked before its instance is told to stop, and before the next guard is minted. A
// command is proposed only for an epoch that no guard may use.
func step(s lifecycle, e event) (lifecycle, []output) {
	m := transition{lifecycle: s}
	m.apply(e)
	m.settle()
	return m.lifecycle, m.out
}

// transition accumulates the new state and the outputs while a role's state machine handles one event.
type transition struct {
	lifecycle
	out []output
}

// apply makes the changes that are specific to the event. The caller must then call settle, which applies the rules
// that are common to all events.
func (m *transition) apply(e event) {
	mine := m.live() && e.epoch == m.instance.epoch // whether the event concerns the guard that is in use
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
		command := pendingCommand{kind: commandBump}
		if m.phase == GuardGranted {
			// The database has recorded a higher epoch or another owner, so give up the role instead of renewing it. Repeated renewals would
			// eventually pass the recorded epoch. That would hide the real problem: lost Raft state, or a second fleet using this database.
			command = pendingCommand{commandRelease, ErrFenced.Code, "the database refused to raise the fence to this epoch"}
		}
		m.spend(causeFenced, command)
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
		if e.epoch == m.instance.epoch {
			m.forgetInstance()
		}
	case evOverdue:
		if m.phase == GuardRevoked && e.epoch == m.instance.epoch && !m.exitOrdered {
			m.exitOrdered = true
			m.emit(output{kind: outExit, epoch: e.epoch})
		}
	case evCommitted, evUncertain, evRefused:
		if !m.proposal.inFlight || e.epoch != m.proposal.epoch {
			return
		}
		if e.kind == evRefused && m.proposal.kind == commandBump && m.pending.kind == commandBump {
			// The request for a new epoch was refused. An outdated view cannot be the cause, since the view still
			// shows this epoch. So this member is currently not allowed to own roles, and must give this one up.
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

// settle applies the lifecycle rules that are common to all events.
func (m *transition) settle() {
	if m.live() && m.view != m.instance {
		if m.view.epoch == m.instance.epoch && m.view.ours {
			m.spend(causeRegenerated, pendingCommand{kind: commandBump})
		} else {
			m.revoke(causeMoved)
		}
	}
	if m.live() && m.declined.kind != commandNone {
		m.spend(causeDeclined, m.declined)
	}
	if m.phase == GuardRevoked && !m.taken {
		m.forgetInstance() // The actor system never learned of this instance, so it will not report that the instance has stopped.
	}
	fresh := m.view.ours && m.view.epoch > m.highestEpoch
	switch {
	case fresh && m.declined.kind != commandNone:
		m.highestEpoch = m.view.epoch
	case fresh && m.confirmed && m.phase == GuardNone:
		m.highestEpoch, m.instance, m.phase = m.view.epoch, m.view, GuardGranted
		m.emit(output{kind: outMint, epoch: m.instance.epoch})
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

// wanted returns the epoch under which a role instance should run, or 0 if none should run.
func (s lifecycle) wanted() fsm.Epoch {
	if !s.live() {
		return 0
	}
	return s.instance.epoch
}

// spent reports whether the view still grants the role to this process under an epoch that the process
// can no longer use, for example because its guard was revoked.
func (s lifecycle) spent() bool {
	return s.view.ours && s.view.epoch <= s.highestEpoch && !(s.live() && s.instance == s.view)
}

// spend stops using the role's current epoch, even though the committed view still grants the role to this
// process. It revokes the guard, and records which Raft command to propose in order to replace the epoch.
func (m *transition) spend(c cause, command pendingCommand) {
	m.pending = command
	m.revoke(c)
	m.emit(output{kind: outSpent, epoch: m.instance.epoch})
}

func (m *transition) revoke(c cause) {
	m.phase = GuardRevoked
	m.emit(output{kind: outRevoke, epoch: m.instance.epoch, cause: c})
	m.emit(output{kind: outPoison, epoch: m.instance.epoch})
	if m.taken {
		m.emit(output{kind: outArmStop, epoch: m.instance.epoch})
	}
}

// forgetInstance clears the state of a role instance that has stopped.
func (m *transition) forgetInstance() { m.instance, m.phase, m.taken = grant{}, GuardNone, false }

func (m *transition) propose() {
	m.proposal = proposalState{epoch: m.view.epoch, kind: m.pending.kind, inFlight: true}
	m.emit(output{kind: outPropose, epoch: m.view.epoch, pending: m.pending})
}

func (m *transition) emit(o output) { m.out = append(m.out, o) }
