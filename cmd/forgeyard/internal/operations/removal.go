// This file lets a node detect that it was removed from the cluster.

package operations

import (
	"sync/atomic"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/membership"
	"github.com/forgeyard/forgeyard/transport"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// Removal stops a removed daemon, which could otherwise keep serving agents and a view that never changes. It is created
// before the module, because the first handshake may report the removal.
type Removal struct {
	End     func(error) // End stops the daemon.
	removed atomic.Bool
}

// Refused handles a peer's rejection, which is how a removed node finds out, since it no longer receives the log. Only
// members are trusted, because otherwise a removed node could stop the others.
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
