// Duplicates: of two processes with one node id, the later is refused while the earlier answers.

package transport

import (
	"context"
	"errors"
	"time"
)

// incumbentPatience is how long the earlier process has to answer.
const incumbentPatience = 300 * time.Millisecond

// methodAlive has no handler: every build refuses it, and a refusal shows life as well as an answer.
const methodAlive = "alive"

// checkDuplicate refuses an incoming connection while the node's incumbent process answers on another one.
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
		return nil // a restart: two processes do not share a socket
	case earlier.peer.Hello.Incarnation != e.cfg.Incumbent(node):
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, incumbentPatience)
	defer cancel()
	var told *Error
	err := e.call(ctx, earlier, FamilyControl, methodAlive, nil, nil)
	if errors.As(err, &told) && told.Remote && told.Code == CodeNoHandler {
		return CodeDuplicate.Because("node %s already runs at %s", node, earlier.peer.Remote)
	}
	return nil
}
