// This file handles two processes with the same node id. The later one is refused for as long as the earlier one
// responds.

package transport

import (
	"context"
	"errors"
	"time"
)

// incumbentTimeout is how long a node's current process has to respond when another process connects with the same node ID.
const incumbentTimeout = 300 * time.Millisecond

// methodAlive is the RPC method for checking that a peer still responds. It deliberately has no
// handler, because the peer's error for an unknown method is proof enough.
const methodAlive = "alive"

// checkDuplicate detects two processes with the same node identity. It refuses connection c if another
// incarnation of that node is connected and still responds.
func (e *Endpoint) checkDuplicate(ctx context.Context, c *conn) *Error {
	node := c.peer.Node()
	if e.cfg.Incumbent == nil || node.IsZero() {
		return nil
	}
	earlier := e.peers.get(keyOf(c.peer.Subject))
	switch {
	case earlier == nil, earlier.peer.Hello.Incarnation == c.peer.Hello.Incarnation:
		return nil
	case earlier.peer.Remote.String() == c.peer.Remote.String():
		return nil // A new process at the same address is a restart and not a duplicate, because two processes cannot share a socket.
	case earlier.peer.Hello.Incarnation != e.cfg.Incumbent(node):
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, incumbentTimeout)
	defer cancel()
	var remote *Error
	err := e.call(ctx, earlier, FamilyControl, methodAlive, nil, nil)
	if errors.As(err, &remote) && remote.Remote && remote.Code == CodeNoHandler {
		return CodeDuplicate.Because("node %s already runs at %s", node, earlier.peer.Remote)
	}
	return nil
}
