// This file determines the client addresses that are compared with an access rule's address list.

package access

import (
	"cmp"
	"net"
	"net/http"
	"net/netip"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy/internal/edge"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy/internal/exchange"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy/internal/journal"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
)

// Host identifies the client behind an address. *edge.Host implements it.
type Host interface {
	Trust() *edge.Trust
	HasContainer(netip.Addr) bool
}

// client is the sender of a request, or the peer of a connection.
type client struct {
	address netip.Addr // the zero value if the address cannot be trusted
	// host is this host's own address. It is set only if the client is a local container that has connected to the private port.
	host    netip.Addr
	private bool // the client has connected to the private port
}

func newClient(h Host, address netip.Addr, local net.Addr, route *routes.Route) client {
	c := client{address: address}
	if tcp, ok := local.(*net.TCPAddr); ok && route.PrivatePort != 0 && tcp.Port == route.PrivatePort {
		c.private = true
		if h.HasContainer(address) {
			c.host = tcp.AddrPort().Addr().Unmap()
		}
	}
	return c
}

func clientOf(h Host, req *http.Request, x *exchange.Exchange) client {
	local, _ := req.Context().Value(http.LocalAddrContextKey).(net.Addr)
	c := newClient(h, h.Trust().VisitorOf(req, x.UnlistedBalancer), local, x.Route)
	// Never treat a forwarded request as coming from a local container. Its address belongs to another network, even if it looks local.
	if req.Header["X-Forwarded-For"] != nil {
		c.host = netip.Addr{}
	}
	return c
}

func (c client) in(list []netip.Prefix) bool {
	return edge.Contains(list, c.address) || edge.Contains(list, c.host)
}

// countRefusal records a refused connection to the private port. It records the address that the
// operator would have to add to the access rule to allow client c.
func (c client) countRefusal(j *journal.Journal) {
	if c.private && c.address.IsValid() {
		j.CountRefusal(cmp.Or(c.host, c.address))
	}
}
