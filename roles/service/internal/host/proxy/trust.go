// Which peers may say where a request came from, in X-Forwarded-*, Forwarded and X-Real-IP.

package proxy

import (
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"strings"
)

// Trust says which peers are the team's own balancers. The zero value trusts private and loopback addresses,
// but over TLS only for the visitor's address.
type Trust struct {
	explicit   bool // an operator has named the peers
	notPrivate bool
	ranges     []netip.Prefix
	list       string
}

// String returns what ParseTrust has read.
func (t Trust) String() string { return t.list }

// ParseTrust reads addresses, CIDR ranges and the words "private" and "none", separated by commas or spaces.
func ParseTrust(list string) (Trust, error) {
	words := strings.Fields(strings.ReplaceAll(list, ",", " "))
	t := Trust{list: list, explicit: len(words) > 0, notPrivate: len(words) > 0 && !slices.Contains(words, "private")}
	for _, word := range words {
		if address, err := netip.ParseAddr(word); err == nil {
			t.ranges = append(t.ranges, netip.PrefixFrom(address.Unmap(), address.Unmap().BitLen()))
		} else if prefix, err := netip.ParsePrefix(word); err == nil {
			t.ranges = append(t.ranges, prefix)
		} else if word == "none" && len(words) > 1 {
			return t, fmt.Errorf("none cannot stand beside other entries")
		} else if word != "private" && word != "none" {
			return t, fmt.Errorf("%q is neither an IP address nor a CIDR range", word)
		}
	}
	return t, nil
}

// Covers reports whether the request comes from a trusted balancer.
func (t Trust) Covers(req *http.Request) bool {
	peer, _ := netip.ParseAddrPort(req.RemoteAddr) // an address that is none is not trusted
	return t.covers(peer.Addr())
}

func (t Trust) covers(ip netip.Addr) bool {
	ip = ip.Unmap().WithZone("")
	return !t.notPrivate && (ip.IsPrivate() || ip.IsLoopback()) || slices.ContainsFunc(t.ranges, func(p netip.Prefix) bool { return p.Contains(ip) })
}

// dropForged removes the headers about a request's origin that a visitor may have written.
func (t Trust) dropForged(req *http.Request) {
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
