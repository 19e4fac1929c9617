// This file enforces an environment's access rule and its maintenance, before a request reaches a file or a process.

package proxy

import (
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"io"
	"net/http"
	"net/netip"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

const defaultMaintenancePage = `<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="color-scheme" content="light dark">
<title>Down for maintenance</title>
<body style="font-family: system-ui, sans-serif; text-align: center; margin: 20vh 1em">
<h1>Down for maintenance</h1>
<p>This site will be back soon. Please try again later.</p>
`

// guard holds the rules of one environment in the form that requests need.
type guard struct {
	wire.Rules
	admitted, exempt []netip.Prefix // by the access rule, and from the maintenance
	replaced         chan struct{}

	// verifying has room for one slow verification, so that wrong passwords cannot occupy more than one core.
	verifying chan struct{}
	// verified is a quick hash of the password, once a visitor has given it. It exists only in memory.
	verified atomic.Pointer[[sha256.Size]byte]
}

// SetRules replaces the rules. One goroutine calls it.
func (r *Router) SetRules(rules wire.Rules) {
	if reflect.DeepEqual(r.rules(), rules) {
		return
	}
	var next *guard
	if rules != (wire.Rules{}) {
		next = &guard{Rules: rules, replaced: make(chan struct{}), verifying: make(chan struct{}, 1)}
		if a := rules.Access; a != nil {
			next.admitted, _ = model.ParseRanges(a.Addresses) // an invalid list admits nobody
		}
		if m := rules.Maintenance; m != nil {
			next.exempt, _ = model.ParseRanges(m.Addresses)
		}
	}
	if old := r.guard.Swap(next); old != nil {
		close(old.replaced)
	}
	r.hub.publish()
}

func (r *Router) rules() wire.Rules {
	if g := r.guard.Load(); g != nil {
		return g.Rules
	}
	return wire.Rules{}
}

// knownGuard waits up to holdLimit for rules that the keeper is still fetching. It returns nil if there are no rules.
func (r *Router) knownGuard(ctx context.Context) *guard {
	g := r.guard.Load()
	if g != nil && g.Unknown {
		select {
		case <-g.replaced:
		case <-time.After(holdLimit):
		case <-ctx.Done():
		}
		return r.guard.Load()
	}
	return g
}

// admit reports whether a request may go on. Otherwise it has answered it.
func (r *Router) admit(w *answer, req *http.Request) bool {
	g := r.knownGuard(req.Context())
	if g == nil {
		return true
	}
	visitor := r.trust.Load().visitorOf(req)
	switch a, m := g.Access, g.Maintenance; {
	case g.Unknown:
		r.journal.note(w.route.Version, "503 for a request, because the host has not got the environment's access rule or maintenance yet")
		w.own = true
		http.Error(w, http.StatusText(http.StatusServiceUnavailable), http.StatusServiceUnavailable)
	case a != nil && !contains(g.admitted, visitor) && a.Password == nil:
		refuse(w, http.StatusForbidden, "text/plain", "This site is not open to your address.\n")
	case a != nil && !contains(g.admitted, visitor) && !g.hasPassword(req):
		w.Header().Set("WWW-Authenticate", `Basic realm="private site", charset="UTF-8"`)
		refuse(w, http.StatusUnauthorized, "text/plain", "This site needs a password.\n")
	case m != nil && !contains(g.exempt, visitor):
		w.Header().Set("Retry-After", strconv.Itoa(int(max(time.Second, m.RetryAfter)/time.Second)))
		refuse(w, http.StatusServiceUnavailable, "text/html", cmp.Or(m.Page, defaultMaintenancePage))
	default:
		if a != nil && a.Password != nil { // a browser sends the password from a listed address too
			dropBasicCredentials(req.Header)
		}
		w.private = true
		return true
	}
	return false
}

// refuse sends an answer that counts neither as a request nor as an error. It appears only in the request log.
func refuse(w *answer, status int, contentType, body string) {
	w.own, w.counted = true, true
	w.Header().Set("Content-Type", contentType+"; charset=utf-8")
	w.Header().Set("Content-Length", strconv.Itoa(len(body)))
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(status)
	_, _ = io.WriteString(w, body) // the client may have gone
}

// admitsConnection applies the rules to a tcp service, which has no way to ask for a password.
func (r *Router) admitsConnection(remote string) bool {
	g, peer := r.knownGuard(context.Background()), addressOf(remote)
	return g == nil || !g.Unknown && (g.Access == nil || contains(g.admitted, peer)) && (g.Maintenance == nil || contains(g.exempt, peer))
}

func (g *guard) hasPassword(req *http.Request) bool {
	user, password, given := req.BasicAuth()
	if !given || g.Access.Password.Hash == nil {
		return false
	}
	quick := sha256.Sum256([]byte(g.Access.Password.Salt + password))
	if g.verified.Load() == nil {
		select {
		case g.verifying <- struct{}{}:
		case <-req.Context().Done():
			return false
		}
		// HMAC pads its key with zeros, so a password with a NUL at its end would match too, and then lock the right one out.
		if g.verified.Load() == nil && !strings.ContainsRune(password, 0) && g.Access.Password.Matches(password) {
			g.verified.Store(&quick)
		}
		<-g.verifying
	}
	right := g.verified.Load()
	return right != nil && subtle.ConstantTimeCompare(right[:], quick[:]) == 1 && (g.Access.User == "" || user == g.Access.User)
}

func dropBasicCredentials(h http.Header) {
	h["Authorization"] = slices.DeleteFunc(h["Authorization"], func(value string) bool { return strings.HasPrefix(strings.ToLower(value), "basic ") })
	if len(h["Authorization"]) == 0 {
		delete(h, "Authorization")
	}
}

// keepFromSharedCaches marks an answer as private, or a CDN could pass it on to visitors whom the rules refuse.
func keepFromSharedCaches(h http.Header) {
	directives := []string{"private"}
	for part := range strings.SplitSeq(strings.Join(h["Cache-Control"], ","), ",") {
		part = strings.TrimSpace(part)
		if name, _, _ := strings.Cut(strings.ToLower(part), "="); !slices.Contains([]string{"", "public", "private", "s-maxage"}, name) {
			directives = append(directives, part)
		}
	}
	h.Set("Cache-Control", strings.Join(directives, ", "))
	for _, name := range []string{"Cdn-Cache-Control", "Cloudflare-Cdn-Cache-Control", "Surrogate-Control"} {
		delete(h, name)
	}
}

// visitorOf returns the address that rules apply to, or the zero value if it is in doubt. Unlike clientOf, it believes
// X-Forwarded-For only from peers that an operator has named, because a TCP balancer with a private address passes a forged one on.
func (t *Trust) visitorOf(req *http.Request) netip.Addr {
	if req.Header["X-Forwarded-For"] == nil {
		return addressOf(req.RemoteAddr)
	}
	if !t.explicit {
		return netip.Addr{}
	}
	return addressOf(t.clientOf(req))
}

// addressOf reads an IP address with or without a port. It returns the zero value for any other text.
func addressOf(text string) netip.Addr {
	address, err := netip.ParseAddr(text)
	if err != nil {
		withPort, _ := netip.ParseAddrPort(text)
		address = withPort.Addr()
	}
	return address.Unmap().WithZone("")
}

// WithoutGuarded returns the table for a proxy from before rules existed. The environments that have rules answer 503 there.
func (t Table) WithoutGuarded() Table {
	safe := Table{}
	for name, e := range t {
		if e.Rules != (wire.Rules{}) {
			e = Entry{Domains: e.Domains}
		}
		safe[name] = e
	}
	return safe
}
