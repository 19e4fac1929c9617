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

// Trust specifies which peers the proxy treats as load balancers. The zero value trusts nobody.
type Trust struct {
	private bool // true if an operator has listed the word "private"
	ranges  []netip.Prefix
	senders []netip.Prefix // the peers that may use the PROXY protocol
}

// newTrust returns the Trust for the load balancer settings b, or an error for an invalid entry.
func newTrust(b model.Balancers) (t Trust, err error) {
	t.private = slices.Contains(b.TrustedProxies, "private")
	if t.ranges, err = b.TrustedRanges(); err != nil {
		return t, err
	}
	t.senders, err = b.ProxyProtocolRanges()
	return t, err
}

// fromBalancer reports whether the request comes from a trusted balancer.
func (t *Trust) fromBalancer(req *http.Request) bool {
	return t.covers(AddressOf(req.RemoteAddr))
}

func (t *Trust) covers(ip netip.Addr) bool {
	ip = ip.Unmap().WithZone("")
	return t.private && isPrivate(ip) || Contains(t.ranges, ip)
}

func isPrivate(ip netip.Addr) bool { return ip.IsPrivate() || ip.IsLoopback() }

// Contains reports whether one of the ranges contains ip.
func Contains(ranges []netip.Prefix, ip netip.Addr) bool {
	return slices.ContainsFunc(ranges, func(p netip.Prefix) bool { return p.Contains(ip) })
}

// DropForged removes forwarding headers, such as X-Forwarded-For, unless they come from a trusted load balancer.
//
// It reports whether the request seems to be relayed by a balancer that nobody has listed: the peer has a private
// address, and has named a visitor. Such a request must match no address of an access rule. Otherwise a rule that
// admits the private network would admit every visitor of that balancer.
func (t *Trust) DropForged(req *http.Request) (unlisted bool) {
	peer := AddressOf(req.RemoteAddr)
	trusted := t.covers(peer)
	for name := range req.Header {
		// Lower-case "x" and "f" need no check, because net/http has canonicalized the header names.
		if !strings.HasPrefix(name, "X") && !strings.HasPrefix(name, "F") {
			continue
		}
		// Check names with underscores too. CGI, WSGI and Rack treat X_Forwarded_For as X-Forwarded-For, so a visitor
		// could use that spelling to forge a header. Load balancers never produce such names, but most let them through.
		spelled := strings.ReplaceAll(name, "_", "-")
		switch canonical := http.CanonicalHeaderKey(spelled); {
		case canonical == "X-Forwarded-For", canonical == "X-Real-Ip", canonical == "Forwarded":
			unlisted = unlisted || !trusted && isPrivate(peer)
		case strings.HasPrefix(canonical, "X-Forwarded-"):
		default:
			continue
		}
		if !trusted || spelled != name {
			delete(req.Header, name)
		}
	}
	return unlisted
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

// VisitorOf returns the client address to check against access rules, or the zero value if it is unknown. The argument
// unlisted is the result of DropForged.
func (t *Trust) VisitorOf(req *http.Request, unlisted bool) netip.Addr {
	if unlisted {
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
