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
	// electionMemory is how long a Raft term must have had a leader before earlier failed elections stop counting.
	electionMemory = time.Minute
)

// Observation is a node's state at one moment.
type Observation struct {
	Now         time.Time
	Term        uint64
	AppliedTerm uint64    // the term of the newest applied entry
	Confirmed   time.Time // when a quorum last confirmed that the view is current
	Overdue     bool      // whether the view's last confirmation by a quorum is too old under the configured timers
	OwnsRole    bool
}

// History accumulates observations. The zero value is ready to use.
type History struct {
	started   bool
	term      uint64
	termBegan time.Time
	electing  bool      // whether this term is not yet known to have had a leader
	elected   time.Time // when the last election ended
	failed    int       // the number of earlier terms that ended without a leader

	lapseBegan time.Time // when the view was last confirmed before the current loss of contact; zero while in contact
	lapses     []time.Time
}

// Observe adds an observation. Call it several times a second.
func (h *History) Observe(o Observation) {
	h.observeTerm(o)
	h.observeLapse(o)
}

// observeTerm counts elections by new Raft terms, and not by timeouts. A term begins only after a majority has answered a
// pre-vote. So a partitioned node does not lengthen its election timeout, which would make it slow to campaign when it reconnects.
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

// FailedElections returns the number of recent terms without a leader. An election still in progress
// counts too, because the Raft library reads the next election's timeout before it increments the term.
func (h *History) FailedElections() int {
	if h.electing {
		return h.failed + 1
	}
	return h.failed
}

// Lapses returns the number of lapses within the last LapseMemory. A lapse is a brief loss of contact with the quorum while this process owns a
// role, so a crash is not one. Lapses count even when longer timeouts made them harmless, which keeps the timeouts long until the lapses stop.
func (h *History) Lapses() int { return len(h.lapses) }
