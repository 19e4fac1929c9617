// This file counts a node's failed elections and lapses. A lapse is a short period in which a node that owns roles had no contact with the quorum.

package adaptive

import (
	"slices"
	"time"
)

const (
	// LapseMemory is how long a lapse, a brief loss of contact with the quorum, is remembered.
	LapseMemory = 5 * time.Minute
	// longestLapse is the longest loss of contact with the quorum that counts as a pause, including the election
	// that it causes. Anything longer is an outage, which longer timers would not prevent.
	longestLapse = 5 * time.Second
	// electionMemory is how long the cluster must keep one leader before earlier failed elections no longer lengthen the timers.
	electionMemory = time.Minute
)

// Observation is a node's state at one moment.
type Observation struct {
	Now         time.Time
	Term        uint64
	AppliedTerm uint64    // the term of the newest applied entry
	Confirmed   time.Time // when a quorum last confirmed that the view is current
	Overdue     bool      // Overdue is true if Confirmed is too old, judged by the configured timers and not by lengthened ones.
	OwnsRole    bool
}

// History accumulates observations. The zero value is ready to use.
type History struct {
	started   bool
	term      uint64
	termBegan time.Time
	electing  bool      // true until a leader is seen in the current term
	elected   time.Time // when the last election ended
	failed    int       // the number of earlier terms that ended without a leader

	lapseBegan time.Time // lapseBegan is the time of the last contact with the quorum. It is set only while that contact is lost.
	lapses     []time.Time
}

// Observe adds an observation. Call it several times a second.
func (h *History) Observe(o Observation) {
	h.observeTerm(o)
	h.observeLapse(o)
}

// observeTerm counts an election whenever a new Raft term begins. A term begins only after a majority has answered a pre-vote, so a partitioned
// node counts none. If timeouts counted instead, that node would lengthen its election timeout, and be slow to campaign after reconnecting.
func (h *History) observeTerm(o Observation) {
	hadLeader := o.AppliedTerm >= h.term || o.Confirmed.After(h.termBegan)
	if h.electing && hadLeader {
		h.electing = false
		h.elected = o.Now
	}
	switch {
	case !h.started:
		h.started = true
	case o.Term != h.term:
		if h.electing {
			h.failed++
		}
		h.electing = true
		h.termBegan = o.Now
	case !h.electing && o.Now.Sub(h.elected) > electionMemory:
		h.failed = 0
	}
	h.term = o.Term
}

func (h *History) observeLapse(o Observation) {
	h.lapses = slices.DeleteFunc(h.lapses, func(at time.Time) bool { return o.Now.Sub(at) > LapseMemory })
	switch lapsed := !h.lapseBegan.IsZero(); {
	case !lapsed && o.Overdue && o.OwnsRole:
		h.lapseBegan = o.Confirmed
	case lapsed && !o.Overdue:
		if o.Now.Sub(h.lapseBegan) <= longestLapse {
			h.lapses = append(h.lapses, o.Now)
		}
		h.lapseBegan = time.Time{}
	}
}

// FailedElections returns the number of recent Raft terms without a leader. An election in progress is already counted
// as failed. That is because the Raft library chooses the next election's timeout before it starts the next term.
func (h *History) FailedElections() int {
	if h.electing {
		return h.failed + 1
	}
	return h.failed
}

// Lapses returns how often this process has briefly lost contact with the quorum while owning a role, during the last LapseMemory. A crash
// does not count. A lapse that did no harm thanks to lengthened timeouts does count, so that the timeouts stay long until the lapses stop.
func (h *History) Lapses() int { return len(h.lapses) }
