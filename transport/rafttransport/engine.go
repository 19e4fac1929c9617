// This file defines what the transport needs to know about the Raft node that uses it: its current timeouts, and its state in a term.

package rafttransport

import (
	"time"

	"github.com/hashicorp/raft"
)

// Engine tells the transport enough about Raft's state to avoid two races that slow disks make likely. Its methods must not block.
type Engine interface {
	// Follows reports whether this node is a follower in exactly this term.
	Follows(term uint64) bool
	// RefusesPreVote reports whether a campaign for this term would disturb an election that is in progress.
	RefusesPreVote(term uint64) bool
}

// SetEngine makes the transport consult e for later requests.
func (t *Transport) SetEngine(e Engine) { t.engine.Store(&e) }

type timeouts struct{ heartbeat, election time.Duration }

// SetTimeouts replaces Config.HeartbeatTimeout and Config.ElectionTimeout for later requests.
func (t *Transport) SetTimeouts(heartbeat, election time.Duration) {
	t.timeouts.Store(&timeouts{heartbeat, election})
}

// needsMainLoop reports whether a heartbeat must be handled on Raft's main loop, because it would make Raft store the heartbeat's term. Outside
// the main loop, that write could overwrite a higher term that the main loop is storing.
func (t *Transport) needsMainLoop(heartbeatTerm uint64) bool {
	e := t.engine.Load()
	return e != nil && !(*e).Follows(heartbeatTerm)
}

// refuseLatePreVote turns a granted pre-vote into a refusal if an election has just begun. The Raft library grants a
// pre-vote even for a term in which it has already voted. A second node could then campaign while the first candidate writes
// to its disk, and split the vote. Later pre-votes are granted, because the second node learns the new term through them.
func (t *Transport) refuseLatePreVote(answer raft.RPCResponse) {
	preVote, isPreVote := answer.Response.(*raft.RequestPreVoteResponse)
	if e := t.engine.Load(); isPreVote && e != nil && (*e).RefusesPreVote(preVote.Term) {
		preVote.Granted = false
	}
}
