// This file finds the visitor's address. It decides which peers may supply that address in X-Forwarded-*, Forwarded or X-Real-IP, or with the
// PROXY protocol.

package edge

import (
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Trust specifies which peers the proxy treats as load balancers. The zero value trusts private and loopback addresses, with two
// restrictions. They may not use the PROXY protocol. On TLS connections, the proxy believes only what they say about the visitor's address.
type Trust struct {
	explicit   bool // true if an operator has listed the trusted peers
	notPrivate bool
	ranges     []netip.Prefix
	senders    []netip.Prefix // the peers that may use the PROXY protocol
}

// newTrust returns the Trust for the load balancer settings b, or an error for an invalid entry.
func newTrust(b model.Balancers) (t Trust, err error) {
	t = Trust{explicit: len(b.TrustedProxies) > 0}
	// With the PROXY protocol, a private address may be that of a visitor, so private addresses are not trusted by default.
	t.notPrivate = (t.explicit || len(b.ProxyProtocol) > 0) && !slices.Contains(b.TrustedProxies, "private")
	if t.ranges, err = b.TrustedRanges(); err != nil {
		return t, err
	}
	t.senders, err = b.ProxyProtocolRanges()
	return t, err
}

// fromBalancer reports whether the request comes from a trusted balancer.
func (t *Trust) fromBalancer(req *http.Request) bool {
	peer, _ := netip.ParseAddrPort(req.RemoteAddr) // an invalid address is not trusted
	return t.covers(peer.Addr())
}

func (t *Trust) covers(ip netip.Addr) bool {
	ip = ip.Unmap().WithZone("")
	return !t.notPrivate && (ip.IsPrivate() || ip.IsLoopback()) || Contains(t.ranges, ip)
}

// Contains reports whether one of the ranges contains ip.
func Contains(ranges []netip.Prefix, ip netip.Addr) bool {
	return slices.ContainsFunc(ranges, func(p netip.Prefix) bool { return p.Contains(ip) })
}

// DropForged removes forwarding headers, such as X-Forwarded-For, unless they come from a trusted load balancer.
func (t *Trust) DropForged(req *http.Request) {
	trustAddress := t.fromBalancer(req)
	// For a TLS request, trust the remaining forwarding headers only if the peer is explicitly configured as a balancer. A private address is
	// not enough, because the peer may be a TCP load balancer. That cannot edit encrypted requests, so the headers would be the visitor's own.
	trustRest := trustAddress && (req.TLS == nil || t.explicit)
	for name := range req.Header {
		// Lower-case "x" and "f" need no check, because net/http has canonicalized the header names.
		if !strings.HasPrefix(name, "X") && !strings.HasPrefix(name, "F") {
			continue
		}
		// Check names with underscores too. CGI, WSGI and Rack treat X_Forwarded_For as X-Forwarded-For, so a visitor
		// could use that spelling to forge a header. Load balancers never produce such names, but most let them through.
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

// ClientOf returns the address of the request's real client. That is the last address in X-Forwarded-For that does
// not belong to a trusted load balancer, or the peer's address if there is no such header. Call DropForged first.
func (t *Trust) ClientOf(req *http.Request) string {
	client, _, _ := net.SplitHostPort(req.RemoteAddr)
	for hops := strings.Join(req.Header["X-Forwarded-For"], ","); hops != ""; {
		i := strings.LastIndexByte(hops, ',')
		client, hops = strings.TrimSpace(hops[i+1:]), hops[:max(i, 0)]
		if address, err := netip.ParseAddr(client); err != nil || !t.covers(address) {
			break
		}
	}
	return client
}

// VisitorOf returns the client address to check against access rules, or the zero value if no address
// can be trusted. Unlike ClientOf, it accepts X-Forwarded-For only from proxies that an operator has
// listed. A private address is not enough, because a TCP load balancer passes forged headers on.
func (t *Trust) VisitorOf(req *http.Request) netip.Addr {
	if req.Header["X-Forwarded-For"] == nil {
		return AddressOf(req.RemoteAddr)
	}
	if !t.explicit {
		return netip.Addr{}
	}
	return AddressOf(t.ClientOf(req))
}

// AddressOf reads an IP address with or without a port. It returns the zero value for any other text.
func AddressOf(text string) netip.Addr {
	address, err := netip.ParseAddr(text)
	if err != nil {
		withPort, _ := netip.ParseAddrPort(text)
		address = withPort.Addr()
	}
	return address.Unmap().WithZone("")
}
