// This file models the agent. The job offers (orders) that it receives may be late, reordered or duplicated, and it may restart at any step.

package fencemodel

import "fmt"

// This file models an agent. Each committed write of the role's owner creates a lease and sends the agent a job offer. A
// write by a later owner also resends all earlier offers with the new epoch. A sent offer may arrive at any time, and any
// number of times. The model has one agent, which handles one offer at a time and loses its in-memory state on restart. A
// real agent needs the daemon's permission to start an accepted job; the model assumes that it is always given.

// AgentOp is one step that the modelled agent takes to handle a job offer. The agent may restart between any two steps.
type AgentOp uint8

// These are the steps of the modelled agent.
const (
	// CheckMark refuses a job offer whose epoch is below the highest seen (the watermark). RaiseMark stores the offer's epoch as the watermark.
	CheckMark AgentOp = iota
	RaiseMark
	// CheckStarts rejects a job offer if its lease is already recorded as started. NoteStart records the lease as started.
	CheckStarts
	NoteStart
	// Accept tells the daemon that the job offer is accepted.
	Accept
	// Run starts the job's processes.
	Run
)

var agentOpNames = [...]string{"checks its mark", "raises its mark", "checks its starts", "notes the start", "accepts", "runs it"}

func (o AgentOp) String() string { return agentOpNames[o] }

// silent reports whether a step changes no state. Such a step is executed together with the one before it.
func (o AgentOp) silent() bool { return o == CheckMark || o == CheckStarts }

// RightAgent returns the correct sequence of steps for an agent, which is the one that Forgeyard's agent follows.
func RightAgent() []AgentOp {
	return []AgentOp{CheckMark, RaiseMark, CheckStarts, Accept, NoteStart, Run}
}

// WrongAgents returns deliberately faulty variants of the fencing protocol. Each has one bug in the agent, while the role owners behave correctly.
func WrongAgents() []Protocol {
	with := func(name string, steps ...AgentOp) Protocol {
		p := Right()
		p.Name, p.Agent = name, steps
		return p
	}
	return []Protocol{
		with("an agent that ignores epochs", RaiseMark, CheckStarts, Accept, NoteStart, Run),
		with("a mark that is raised after the answer", CheckMark, CheckStarts, Accept, RaiseMark, NoteStart, Run),
		with("an agent that notes no starts", CheckMark, RaiseMark, Accept, Run),
		with("a start that is noted once the job runs", CheckMark, RaiseMark, CheckStarts, Accept, Run, NoteStart),
	}
}

// maxLeases is how many leases each owner of the scheduler role may create, when the model includes an agent.
const maxLeases = 2

// orders records the job offers that were sent, as one bit set of leases for each epoch.
type orders [maxOwners]uint8

// send records the job offers that a committed transaction sends to the agent.
func (o *orders) send(owner int, mutation uint8) {
	for older := range owner {
		o[owner] |= o[older]
	}
	o[owner] |= 1 << (owner*maxLeases + int(mutation) - 1)
}

// agent holds the agent's persistent state, the job offer that it is handling, and the history that the invariants need.
type agent struct {
	mark  uint8 // the highest epoch seen (the watermark), as stored on disk
	noted uint8 // the leases that are recorded on disk

	busy         bool
	epoch, lease uint8 // the epoch and lease of the job offer that the agent is handling
	pc           uint8

	seen uint8 // the highest epoch of any job offer that the agent has answered
	ran  uint8 // a bit set of the leases whose processes were ever started
}

// agentMoves lists the agent's possible state transitions. It may receive a job offer, take its next step, or restart and lose the offer that it was
// handling.
func (m machine) agentMoves(w *world, add func(*move)) {
	mv := move{kind: agentSteps, next: *w}
	if w.agent.busy {
		mv.epoch, mv.lease = w.agent.epoch, w.agent.lease
		if w.agentRestarts > 0 {
			mv := mv
			mv.kind, mv.seen = agentRestarts, agentRestarted
			mv.next.agentRestarts--
			mv.next.agent.put()
			add(&mv)
		}
		m.agentStep(&mv)
		add(&mv)
		return
	}
	mv.kind = arrives
	for i, leases := range w.orders {
		for lease := uint8(0); leases>>lease != 0; lease++ {
			if leases>>lease&1 == 0 {
				continue
			}
			mv := mv
			mv.epoch, mv.lease = uint8(i+1), lease
			a := &mv.next.agent
			a.busy, a.epoch, a.lease = true, mv.epoch, lease
			m.agentSilent(&mv)
			add(&mv)
		}
	}
}

// put clears the job offer that the agent is handling.
func (a *agent) put() { a.busy, a.epoch, a.lease, a.pc = false, 0, 0, 0 }

// agentStep executes the agent's next step, and any following steps that change no state.
func (m machine) agentStep(mv *move) {
	a := &mv.next.agent
	bit := uint8(1) << a.lease
	mv.agentOp = m.protocol.Agent[a.pc]
	a.pc++
	switch mv.agentOp {
	case RaiseMark:
		a.mark = max(a.mark, a.epoch)
	case NoteStart:
		a.noted |= bit
	case Accept, Run:
		if a.epoch < a.seen {
			mv.bad = fmt.Sprintf("the agent %s: an order of epoch %d, though it has seen epoch %d", mv.agentOp, a.epoch, a.seen)
		}
		a.seen = max(a.seen, a.epoch)
		if mv.agentOp == Accept {
			break
		}
		mv.seen = started
		if a.ran&bit != 0 {
			mv.bad = fmt.Sprintf("the agent runs %s twice", leaseName(a.lease))
		}
		a.ran |= bit
	}
	m.agentSilent(mv)
}

func (m machine) agentSilent(mv *move) {
	a := &mv.next.agent
	for ; int(a.pc) < len(m.protocol.Agent) && m.protocol.Agent[a.pc].silent(); a.pc++ {
		switch {
		case m.protocol.Agent[a.pc] == CheckMark && a.epoch < a.mark:
			mv.seen, mv.refused = older, true
		case m.protocol.Agent[a.pc] == CheckStarts && a.noted>>a.lease&1 != 0:
			mv.seen, mv.refused = again, true
			a.seen = max(a.seen, a.epoch)
		}
		if mv.refused {
			a.put()
			return
		}
	}
	if int(a.pc) == len(m.protocol.Agent) {
		a.put()
	}
}

func leaseName(lease uint8) string {
	return fmt.Sprintf("lease %d of owner %d", lease%maxLeases+1, lease/maxLeases+1)
}

// agentName describes one of the agent's state transitions, for a counterexample.
func (m move) agentName() string {
	text := fmt.Sprintf("the order of epoch %d for %s", m.epoch, leaseName(m.lease))
	switch m.kind {
	case arrives:
		text += " arrives"
	case agentRestarts:
		text = "the agent restarts with " + text + " at hand"
	default:
		text = fmt.Sprintf("%s: the agent %s", text, m.agentOp)
	}
	if m.refused {
		text += ", refused"
	}
	return text
}
