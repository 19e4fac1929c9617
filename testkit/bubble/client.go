// A plain HTTP client for a daemon's API.

package bubble

import "net/http"

// Client reaches the API of the current incarnation at http://localhost, for requests that Ask cannot make.
func (n *Node) Client() *http.Client { return n.api.Load().client() }
