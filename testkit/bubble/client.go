// This file provides plain HTTP clients for a daemon's API.

package bubble

import (
	"net"
	"net/http"
)

// Client reaches the API of the current incarnation at http://localhost, for requests that Ask cannot make.
func (n *Node) Client() *http.Client { return n.api.Load().client() }

// AdminSocket returns a listener for daemon.Outside.Admin, and a client that reaches it. Call it in Options.Outside.
func (n *Node) AdminSocket() (net.Listener, *http.Client) {
	l := newPipeListener(n.line)
	return l, l.client()
}
