// This file defines what the transport needs to know about the Raft node that uses it: its current timeouts, and its state in a term.

package rafttransport

import (
	"time"

	"github.com/hashicorp/raft"
)

// Engine lets the transport query Raft's term and election state, in order to avoid two races that are
// likely with slow disks. Its methods must not block.
type Engine interface {
	// Follows reports whether this node is a follower in exactly this term.
	Follows(term uint64) bool
	// RefusesPreVote reports whether this node should reject a Raft pre-vote for the given term, because another election is already in progress.
	RefusesPreVote(term uint64) bool
}

// SetEngine connects the transport to this node's Raft engine. It affects only later requests.
func (t *Transport) SetEngine(e Engine) { t.engine.Store(&e) }

type timeouts struct{ heartbeat, election time.Duration }

// SetTimeouts replaces Config.HeartbeatTimeout and Config.ElectionTimeout for later requests.
func (t *Transport) SetTimeouts(heartbeat, election time.Duration) {
	t.timeouts.Store(&timeouts{heartbeat, election})
}

// needsMainLoop reports whether a heartbeat must be handled on the Raft library's main loop. It must if it would make the library
// store the heartbeat's term. From another goroutine, that write could overwrite a higher term that the main loop is storing.
func (t *Transport) needsMainLoop(heartbeatTerm uint64) bool {
	e := t.engine.Load()
	return e != nil && !(*e).Follows(heartbeatTerm)
}

// refuseLatePreVote changes a granted pre-vote to a refusal if an election has just begun. The Raft library grants pre-votes
// even for a term in which it has already voted. A rival could then campaign while the first candidate is writing to disk,
// and split the vote. The refusals last only briefly, because the rival needs a granted pre-vote to learn of the new term.
func (t *Transport) refuseLatePreVote(answer raft.RPCResponse) {
	preVote, isPreVote := answer.Response.(*raft.RequestPreVoteResponse)
	if e := t.engine.Load(); isPreVote && e != nil && (*e).RefusesPreVote(preVote.Term) {
		preVote.Granted = false
	}
}
