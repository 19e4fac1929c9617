// This file lets a node detect that it was removed from the cluster.

package nodeadmin

import (
	"sync/atomic"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/membership"
	"github.com/forgeyard/forgeyard/transport"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// Removal stops this daemon once it has been removed from the cluster. Otherwise the daemon would keep
// serving agents and clients from a view that is no longer updated. A Removal is created before this
// package's daemon module, because the first handshake with a peer may already report the removal.
type Removal struct {
	End     func(error) // End stops the daemon.
	removed atomic.Bool
}

// Refused stops this node if err says that the node has been removed from the cluster. A removed node gets no more Raft entries, so a peer's
// rejection is its only way to find out. Rejections from non-members are ignored, because otherwise a removed node could stop the others.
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
