// This file decides whether to accept requests that were sent to the console's public domain and forwarded by a host's proxy.

package server

import (
	"crypto/subtle"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/visitor"
)

// PublicName is the console's public host name, under which hosts forward requests to the API. The zero value accepts no forwarded requests.
type PublicName struct {
	Name      string
	Key       string         // the secret that a host's proxy sends in access.VisitorHeader to authenticate itself
	Addresses []netip.Prefix // the client addresses that may use this domain; if empty, all may
}

var (
	errNoPublicName = &access.Fault{
		Status: http.StatusServiceUnavailable, Code: "FY-API-017", Message: "this daemon does not serve the console under this name",
		Hint: "give every daemon the same setting console.name; a removed name disappears from the hosts within seconds",
	}
	errUnlisted = &access.Fault{
		Status: http.StatusForbidden, Code: "FY-AUTH-040", Message: "your address may not use the console's public name",
		Hint: "ask an admin to add your address to the setting console.addresses",
	}
	errGuessing = &access.Fault{
		Status: http.StatusTooManyRequests, Code: "FY-AUTH-041", Message: "too many wrong tokens have come from your address",
		Hint: "wait ten seconds, and try again",
	}
)

// isForwarded reports whether r has access.VisitorHeader, which a host's proxy adds to requests for the console's public domain.
// Forging the header is harmless. It only removes the trust that a loopback address or a client certificate would give the request.
func isForwarded(r *http.Request) bool { return r.Header[access.VisitorHeader] != nil }

// admit checks a request that a host's proxy has forwarded to the daemon. If the proxy sent the right
// key, the returned request carries the visitor's IP address.
func (p PublicName) admit(r *http.Request) (*http.Request, error) {
	host, _, _ := strings.Cut(r.Host, ":")
	if p.Name == "" || !strings.EqualFold(strings.TrimSuffix(host, "."), p.Name) {
		return r, errNoPublicName
	}
	key, text, _ := strings.Cut(r.Header.Get(access.VisitorHeader), " ")
	address, err := netip.ParseAddr(text)
	isProved := err == nil && subtle.ConstantTimeCompare([]byte(key), []byte(p.Key)) == 1
	switch restricted := len(p.Addresses) > 0; {
	case !isProved && restricted:
		return r, errUnlisted.Because("the host cannot determine your address, and this domain allows only certain addresses").
			Hinted("leave out the header X-Forwarded-For; if a balancer sends it, an admin must list the balancer in trusted_proxies")
	case !isProved:
		return r, nil
	case restricted && !slices.ContainsFunc(p.Addresses, func(listed netip.Prefix) bool { return listed.Contains(address) }):
		return r, errUnlisted.Because("your address %s may not use the console's public name", address)
	}
	r = r.WithContext(visitor.With(r.Context(), address))
	r.RemoteAddr = net.JoinHostPort(address.String(), "0")
	return r, nil
}

// limitedCallerOf is like callerOf, but rate-limits invalid tokens by client address. The limit
// applies only to requests that arrive through the console's public domain name.
func (s *Server) limitedCallerOf(w http.ResponseWriter, r *http.Request, route access.Route, web bool) (access.Caller, error) {
	token := r.Header.Get("Authorization")
	if !web || !isForwarded(r) || token == "" {
		return s.callerOf(r, route, web)
	}
	from, _ := netip.ParseAddrPort(r.RemoteAddr) // Requests without a valid address share one limit.
	done, allowed := s.guesses.Begin(from.Addr().Unmap(), token, s.cfg.Now())
	if !allowed {
		w.Header().Set("Retry-After", strconv.Itoa(int(visitor.Interval.Seconds())))
		return access.Caller{}, errGuessing
	}
	caller, err := s.callerOf(r, route, web)
	// Count the token as valid only if no session cookie authenticated the request, since a valid cookie says nothing about the token.
	done(err == nil && caller.Means != access.BySession)
	return caller, err
}
