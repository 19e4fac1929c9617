// This file lets a node detect that it was removed from the cluster.

package operations

import (
	"sync/atomic"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/membership"
	"github.com/forgeyard/forgeyard/transport"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// Removal stops this daemon once it has been removed from the cluster. Otherwise it could keep serving agents, and serving
// a frozen view. A Removal is created before the daemon module, because the very first handshake may report the removal.
type Removal struct {
	End     func(error) // End stops the daemon.
	removed atomic.Bool
}

// Refused stops this node if a peer rejects it as removed from the cluster. A removed node has no other way to find out,
// because it no longer receives the Raft log. Only a member's rejection counts, or a removed node could stop the others.
func (r *Removal) Refused(backend cluster.Backend, peer pki.Subject, err *transport.Error) {
	node, isNode := peer.NodeID()
	if !err.Remote || err.Code != transport.CodeRemoved || !isNode {
		return
	}
	if _, member := backend.View().Member(node); member {
		r.stop()
	}
}

func (r *Removal) stop() {
	if !r.removed.Swap(true) {
		r.End(membership.ErrRemoved)
	}
}
