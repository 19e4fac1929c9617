// This file directs a request to a service's process.

package upstream

import (
	"net/http/httputil"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy/internal/exchange"
)

// rewrite directs the outgoing request to the service process at address. If the client is not
// trusted, an earlier handler has already removed its forwarding headers.
func rewrite(r *httputil.ProxyRequest, address string) {
	exchange.Direct(r, address)
	exchange.KeepHeaders(r, "X-Forwarded-For")
	r.SetXForwarded()
	exchange.KeepHeaders(r, "X-Forwarded-Host", "X-Forwarded-Proto", "Forwarded")
}
