// This file keeps a node whose disk is full from winning one election after another. Such a node may still be able to
// store a vote, but it steps down at its first entry, and each win restarts the timers of the nodes that could lead.

package raftnode

import (
	"time"

	"github.com/hashicorp/raft"
)

// yieldTimeouts is how long a node leaves elections to the others after its full disk has refused an entry, counted in
// heartbeat timeouts. A follower needs up to three of them to begin an election. The pause must end, because this node
// may be the only one that can win.
const yieldTimeouts = 4

// yieldingTransport is the transport as the library sees it. While yields returns true, it refuses the node's own
// requests for pre-votes.
type yieldingTransport struct {
	raft.Transport
	preVotes raft.WithPreVote
	yields   func() bool
}

// transport returns the transport to give to the library. It yields after a full disk has refused a write to log.
func (l *library) transport(log *logStore) raft.Transport {
	preVotes, ok := l.cfg.Transport.(raft.WithPreVote)
	if !ok {
		return l.cfg.Transport
	}
	return yieldingTransport{l.cfg.Transport, preVotes, func() bool {
		full := log.fullAt.Load()
		return full != nil && l.cfg.Now().Sub(*full) < yieldTimeouts*time.Duration(l.heartbeatTimeout.Load())
	}}
}

// RequestPreVote implements raft.WithPreVote.
func (t yieldingTransport) RequestPreVote(
	id raft.ServerID, address raft.ServerAddress, req *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse,
) error {
	if t.yields() {
		*resp = raft.RequestPreVoteResponse{Term: req.Term}
		return nil
	}
	return t.preVotes.RequestPreVote(id, address, req, resp)
}

// Close implements raft.WithClose, through which the library closes the transport when it shuts down.
func (t yieldingTransport) Close() error {
	if closer, ok := t.Transport.(raft.WithClose); ok {
		return closer.Close()
	}
	return nil
}
