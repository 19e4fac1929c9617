// Package access enforces an environment's access rule and its maintenance, before a request reaches a file or a process.
package access

import (
	"cmp"
	"context"
	"io"
	"net"
	"net/http"
	"net/netip"
	"reflect"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy/internal/edge"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy/internal/exchange"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy/internal/journal"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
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

// Gate holds the current rules of one environment. Its zero value admits everybody.
type Gate struct {
	guard atomic.Pointer[guard] // nil if the environment has no rules
}

// Handler returns middleware that applies the access rule and then the maintenance mode of each gate in turn. A single
// handler does both, so that each request sees one consistent version of a gate's rules.
func Handler(host Host, gates []*Gate, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		x, hasPassword := exchange.Of(w), false
		for _, gate := range gates {
			g := gate.knownGuard(req.Context())
			if g == nil {
				continue
			}
			if !g.admit(x, req, clientOf(host, req, x)) {
				return
			}
			hasPassword = hasPassword || g.Access != nil && g.Access.Password != nil
		}
		// Remove the Basic credentials so that the service never sees the password. A browser may send them
		// even if its IP address is on the allow list.
		if hasPassword {
			dropBasicCredentials(req.Header)
		}
		next.ServeHTTP(w, req)
	})
}

// guard holds one environment's access and maintenance rules, parsed so that requests can be checked against them.
type guard struct {
	wire.Rules
	admitted, exempt []netip.Prefix // the addresses that the access rule admits, and those exempt from maintenance
	replaced         chan struct{}
	password         passwordChecker
}

// SetRules replaces the rules. Only one goroutine may call it.
func (gate *Gate) SetRules(rules wire.Rules) {
	if reflect.DeepEqual(gate.rules(), rules) {
		return
	}
	var next *guard
	if rules != (wire.Rules{}) {
		next = &guard{Rules: rules, replaced: make(chan struct{})}
		next.password.verifying = make(chan struct{}, 1)
		if a := rules.Access; a != nil {
			next.admitted, _ = model.ParseRanges(a.Addresses) // The error is ignored, because an invalid list then admits nobody.
		}
		if m := rules.Maintenance; m != nil {
			next.exempt, _ = model.ParseRanges(m.Addresses)
		}
	}
	if old := gate.guard.Swap(next); old != nil {
		close(old.replaced)
	}
}

// HasRulesOf reports whether two gates enforce the same rules.
func (gate *Gate) HasRulesOf(other *Gate) bool { return reflect.DeepEqual(gate.rules(), other.rules()) }

func (gate *Gate) rules() wire.Rules {
	if g := gate.guard.Load(); g != nil {
		return g.Rules
	}
	return wire.Rules{}
}

// knownGuard returns the environment's access rules, or nil if it has none. If the keeper is still
// fetching them, it waits for up to routes.HoldLimit.
func (gate *Gate) knownGuard(ctx context.Context) *guard {
	g := gate.guard.Load()
	if g != nil && g.Unknown {
		select {
		case <-g.replaced:
		case <-time.After(routes.HoldLimit):
		case <-ctx.Done():
		}
		return gate.guard.Load()
	}
	return g
}

// admit reports whether a request may continue. If not, admit has already sent the response.
func (g *guard) admit(w *exchange.Exchange, req *http.Request, visitor client) bool {
	switch a, m := g.Access, g.Maintenance; {
	case g.Unknown:
		w.Note("answered a request with 503, because the host has not received the environment's access or maintenance settings yet")
		w.Local = true
		http.Error(w, http.StatusText(http.StatusServiceUnavailable), http.StatusServiceUnavailable)
	case a != nil && !visitor.in(g.admitted) && a.Password == nil:
		visitor.countRefusal(w.Journal)
		refuse(w, http.StatusForbidden, "text/plain", "This site is not open to your address.\n")
	case a != nil && !visitor.in(g.admitted) && isPreflightFrom(a.Origins, req):
		allowPreflight(w, req)
	case a != nil && !visitor.in(g.admitted) && !g.hasPassword(req):
		w.Header().Set("WWW-Authenticate", `Basic realm="private site", charset="UTF-8"`)
		visitor.countRefusal(w.Journal)
		refuse(w, http.StatusUnauthorized, "text/plain", "This site needs a password.\n")
	case m != nil && !visitor.in(g.exempt):
		showMaintenance(w, *m)
	default:
		w.Private = true
		return true
	}
	return false
}

func showMaintenance(w *exchange.Exchange, m wire.Maintenance) {
	w.Header().Set("Retry-After", strconv.Itoa(int(max(time.Second, m.RetryAfter)/time.Second)))
	refuse(w, http.StatusServiceUnavailable, "text/html", cmp.Or(m.Page, defaultMaintenancePage))
}

// refuse sends a response that appears in the request log, but is left out of the request and error counts.
func refuse(w *exchange.Exchange, status int, contentType, body string) {
	w.Local = true
	w.SkipCount()
	w.Header().Set("Content-Type", contentType+"; charset=utf-8")
	w.Header().Set("Content-Length", strconv.Itoa(len(body)))
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(status)
	_, _ = io.WriteString(w, body) // The error is ignored, because the client may have disconnected.
}

// AdmitsConnection reports whether the access and maintenance rules allow a connection to a tcp
// service. Only the client's address counts, because there is no way to ask for a password.
func (gate *Gate) AdmitsConnection(host Host, conn net.Conn, route *routes.Route, j *journal.Journal) bool {
	g := gate.knownGuard(context.Background())
	if g == nil {
		return true
	}
	peer := newClient(host, edge.AddressOf(conn.RemoteAddr().String()), conn.LocalAddr(), route)
	if g.Access != nil && !peer.in(g.admitted) {
		peer.countRefusal(j)
		return false
	}
	return !g.Unknown && (g.Maintenance == nil || peer.in(g.exempt))
}
