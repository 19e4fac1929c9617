// Which peers may say where a request came from, in X-Forwarded-*, Forwarded and X-Real-IP, or with the PROXY protocol.

package proxy

import (
	"net/http"
	"net/netip"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Trust says which peers are the team's own balancers. The zero value trusts private and loopback addresses,
// but over TLS only for the visitor's address, and accepts the PROXY protocol from nobody.
type Trust struct {
	source     model.Balancers
	explicit   bool // an operator has named the peers
	notPrivate bool
	ranges     []netip.Prefix
	senders    []netip.Prefix // the peers that may use the PROXY protocol
}

// NewTrust returns the trust that b describes, or an error for an invalid entry.
func NewTrust(b model.Balancers) (t Trust, err error) {
	t = Trust{source: b, explicit: len(b.TrustedProxies) > 0}
	// With the PROXY protocol a private address may be that of a visitor, so it is not trusted by default.
	t.notPrivate = (t.explicit || len(b.ProxyProtocol) > 0) && !slices.Contains(b.TrustedProxies, "private")
	if t.ranges, err = b.TrustedRanges(); err != nil {
		return t, err
	}
	t.senders, err = b.ProxyProtocolRanges()
	return t, err
}

// Covers reports whether the request comes from a trusted balancer.
func (t *Trust) Covers(req *http.Request) bool {
	peer, _ := netip.ParseAddrPort(req.RemoteAddr) // an address that is none is not trusted
	return t.covers(peer.Addr())
}

func (t *Trust) covers(ip netip.Addr) bool {
	ip = ip.Unmap().WithZone("")
	return !t.notPrivate && (ip.IsPrivate() || ip.IsLoopback()) || contains(t.ranges, ip)
}

func contains(ranges []netip.Prefix, ip netip.Addr) bool {
	return slices.ContainsFunc(ranges, func(p netip.Prefix) bool { return p.Contains(ip) })
}

// dropForged removes the headers about a request's origin that a visitor may have written.
func (t *Trust) dropForged(req *http.Request) {
	trustAddress := t.Covers(req)
	// A TCP balancer has a private address too, and cannot write into a TLS connection that ends here.
	trustRest := trustAddress && (req.TLS == nil || t.explicit)
	for name := range req.Header {
		if !strings.HasPrefix(name, "X") && !strings.HasPrefix(name, "F") { // net/http has made the first letter a capital
			continue
		}
		// CGI, WSGI and Rack read an underscore as a hyphen. No balancer writes one, and most pass it on.
		spelled := strings.ReplaceAll(name, "_", "-")
		var trusted bool
		switch canonical := http.CanonicalHeaderKey(spelled); {
		case canonical == "X-Forwarded-For", canonical == "X-Real-Ip":
			trusted = trustAddress
		case canonical == "Forwarded", strings.HasPrefix(canonical, "X-Forwarded-"):
			trusted = trustRest
		default:
			continue
		}
		if !trusted || spelled != name {
			delete(req.Header, name)
		}
	}
}
