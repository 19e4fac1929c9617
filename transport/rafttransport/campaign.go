// This file supports starting an election before the election timeout. It tracks when the leader was
// last heard from, and lets this node trigger a campaign by sending itself a TimeoutNow request.

package rafttransport

import (
	"context"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/hashicorp/raft"
)

// heard remembers when each node last sent entries, a heartbeat or a part of a snapshot.
type heard struct {
	mu sync.Mutex
	at map[fsm.NodeID]time.Time
}

func (h *heard) init() { h.at = map[fsm.NodeID]time.Time{} }

func (h *heard) from(n fsm.NodeID, at time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.at[n] = at
}

func (h *heard) last(n fsm.NodeID) time.Time {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.at[n]
}

// Heard returns when an append or a snapshot chunk last arrived from a node, whether or not it was accepted, or zero if
// none has. It shows that the node is alive even while Raft's main loop is waiting for the disk.
func (t *Transport) Heard(n fsm.NodeID) time.Time { return t.heard.last(n) }

// Campaign makes this node start an election at once, by sending it a TimeoutNow request as a leader would. It returns when Raft has accepted
// the request. If Raft stays busy until ctx is done, no election starts.
func (t *Transport) Campaign(ctx context.Context) error {
	if !t.work.Begin() {
		return errClosed
	}
	defer t.work.End()
	answers := make(chan raft.RPCResponse, 1)
	order := &raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{
		ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(t.self), Addr: []byte(t.self),
	}}
	select {
	case t.rpcs <- raft.RPC{Command: order, RespChan: answers}:
	case <-ctx.Done():
		return ctx.Err()
	case <-t.ctx.Done():
		return errClosed
	}
	select {
	case a := <-answers:
		return a.Error
	case <-t.ctx.Done():
		return errClosed
	}
}
