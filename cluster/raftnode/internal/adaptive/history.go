// One node's count of failed elections and of lapses.

package adaptive

import (
	"slices"
	"time"
)

const (
	// LapseMemory is how long a lapse counts.
	LapseMemory = 5 * time.Minute
	// longestLapse separates a pause, with the election that it causes, from an outage that no patience would bridge.
	longestLapse = 5 * time.Second
	// electionMemory is how long a term must have had a leader before the failed elections are forgotten.
	electionMemory = time.Minute
)

// Observation is a node's state at one moment.
type Observation struct {
	Now         time.Time
	Term        uint64
	AppliedTerm uint64    // of the newest entry that is applied
	Confirmed   time.Time // the newest confirmation of the view
	Overdue     bool      // that confirmation is too old for a node that is not patient
	OwnsRole    bool
}

// History accumulates observations. The zero value has seen none.
type History struct {
	started   bool
	term      uint64
	termBegan time.Time
	electing  bool      // this term is not known to have had a leader
	elected   time.Time // when electing last ended
	failed    int       // terms before this one that ended while electing

	lapseBegan time.Time // the last confirmation before the current lapse; zero outside a lapse
	lapses     []time.Time
}

// Observe adds an observation. Call it several times a second.
func (h *History) Observe(o Observation) {
	h.observeTerm(o)
	h.observeLapse(o)
}

// observeTerm counts terms and not timeouts. A term begins only after a majority has answered a pre-vote, so a node
// that is cut off does not become slow to campaign when it returns.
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

// FailedElections returns the number of recent terms without a leader. It includes an election that is under way,
// because Raft reads the timeout of the next campaign before that campaign raises the term.
func (h *History) FailedElections() int {
	if h.electing {
		return h.failed + 1
	}
	return h.failed
}

// Lapses returns how often, within LapseMemory, this process has owned a role, lost contact with the quorum and soon
// regained it. A process that has died reports none. Lapses that patience has bridged count too, so the fleet stays
// patient while they go on.
func (h *History) Lapses() int { return len(h.lapses) }
