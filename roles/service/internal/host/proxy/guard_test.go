// This file tests what access rules and maintenance let through, and how their answers are counted.

package proxy

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy/internal/access"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy/internal/exchange"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

const (
	office   = "203.0.113.7"
	stranger = "198.51.100.1"
	balancer = "10.0.0.2"
	password = "sésame: open"
)

func basic(user, password string) string {
	return "Basic " + base64.StdEncoding.EncodeToString([]byte(user+":"+password))
}

func passwordOrOffice(t *testing.T) *wire.Access {
	verifier, err := wire.NewVerifier(password)
	require.NoError(t, err)
	return &wire.Access{Addresses: []string{office, "2001:db8::/32"}, User: "team", Password: &verifier}
}

// guarded returns a proxy that serves shop/production with the given access rules. Its process responds with the Authorization header that it received.
func guarded(t *testing.T, rules wire.Rules) (*Proxy, *environment) {
	process := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		w.Header().Set("Cache-Control", "public, max-age=60, s-maxage=600")
		fmt.Fprintf(w, "process %q", req.Header["Authorization"])
	}))
	t.Cleanup(process.Close)
	return shopBehind(t, process.Listener.Addr().String(), func(e *routes.Entry) { e.Rules = rules })
}

// visitFrom sends a GET request to h that appears to come from the IP address peer. The headers are given as alternating names and values.
func visitFrom(h http.Handler, peer, url string, headers ...string) *httptest.ResponseRecorder {
	w, req := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, url, nil)
	req.RemoteAddr = peer + ":1234"
	for i := 0; i < len(headers); i += 2 {
		req.Header.Add(headers[i], headers[i+1])
	}
	h.ServeHTTP(w, req)
	return w
}

// addressedConn is a connection of which only the addresses are used.
type addressedConn struct {
	net.Conn
	peer string
	port int
}

func (c addressedConn) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.ParseIP(c.peer)} }
func (c addressedConn) LocalAddr() net.Addr {
	return &net.TCPAddr{IP: net.ParseIP("10.0.0.31"), Port: c.port}
}

func admitsConnection(e *environment, peer string) bool {
	return e.gate.AdmitsConnection(e.host, addressedConn{peer: peer}, e.upstream.Route(), e.journal)
}

// bridgedHost is a fake host whose containers have addresses in 10.88.0.0/16.
type bridgedHost struct{ access.Host }

func (bridgedHost) HasContainer(ip netip.Addr) bool {
	return netip.MustParsePrefix("10.88.0.0/16").Contains(ip)
}

func TestPrivatePortAdmitsContainersOfAnAllowedHost(t *testing.T) {
	for name, c := range map[string]struct {
		listed, peer string
		port         int
		admitted     bool
		reported     string
	}{
		"the host is listed":                       {"10.0.0.31", "10.88.0.5", 8080, true, ""},
		"the bridge is listed":                     {"10.88.0.0/16", "10.88.0.5", 8080, true, ""},
		"another host is listed":                   {"10.0.0.32", "10.88.0.5", 8080, false, "10.0.0.31"},
		"another host connects":                    {"10.0.0.31", "10.0.0.32", 8080, false, "10.0.0.32"},
		"a container relays strangers to a domain": {"10.0.0.31", "10.88.0.5", 443, false, ""},
	} {
		_, e := guarded(t, wire.Rules{Access: &wire.Access{Addresses: []string{c.listed}}})
		conn, route := addressedConn{peer: c.peer, port: c.port}, &routes.Route{PrivatePort: 8080}
		require.Equal(t, c.admitted, e.gate.AdmitsConnection(bridgedHost{e.host}, conn, route, e.journal), name)

		req := httptest.NewRequestWithContext(context.WithValue(t.Context(), http.LocalAddrContextKey, conn.LocalAddr()), http.MethodGet, "/", nil)
		req.RemoteAddr = c.peer + ":1"
		w := httptest.NewRecorder()
		gated := access.Handler(bridgedHost{e.host}, []*access.Gate{&e.gate}, http.NotFoundHandler())
		gated.ServeHTTP(exchange.Begin(w, req, route, e.journal))
		require.Equal(t, c.admitted, w.Code == http.StatusNotFound, name)

		var want routes.Refusals
		if c.reported != "" {
			want = routes.Refusals{Count: 2, Peer: netip.MustParseAddr(c.reported)}
		}
		require.Equal(t, want, e.journal.TakeRefusals(), name)
	}
}

func TestAccessRulesApplyToEveryPortAndDomainOfASite(t *testing.T) {
	for status, rules := range map[int]wire.Rules{
		http.StatusUnauthorized:       {Access: passwordOrOffice(t)},
		http.StatusForbidden:          {Access: &wire.Access{Addresses: []string{office}}},
		http.StatusServiceUnavailable: {Maintenance: &wire.Maintenance{Addresses: []string{office}}},
	} {
		h, r := guarded(t, rules)
		ways := map[string]routes.PortName{"https://shop.test": routes.HTTPSPort, "https://www.shop.test": routes.HTTPSPort, "http://192.0.2.1:8080": "shop/production"}
		for site, port := range ways {
			for _, path := range []string{"/", "/assets/new.js", "/docs", "/orders", "/.well-known/acme-challenge/../../orders", model.ReadyPath + "/../x"} {
				for _, peer := range []string{stranger, balancer} {
					for _, headers := range [][]string{
						nil, {"Upgrade", "websocket", "Connection", "Upgrade"}, {"X-Forwarded-For", office}, {"X-Real-Ip", office}, {"Forwarded", "for=" + office},
					} {
						w := visitFrom(h.Handler(port), peer, site+path, headers...)
						if w.Code != http.StatusNotFound || port != routes.HTTPSPort || path != "/.well-known/acme-challenge/../../orders" {
							require.Equal(t, status, w.Code, "%s%s from %s with %q", site, path, peer, headers)
						}
						require.NotRegexp(t, "process|shop/2", w.Body.String())
					}
				}
			}
		}
		require.Empty(t, h.TakeCounts(), "refusals are neither requests nor errors")
		requests, notes := recorded(t, r)
		require.Equal(t, status, requests[0].Status)
		require.Len(t, notes, 1, "refusals are not noted, and the unlisted balancer only once")

		require.Equal(t, "ready\n", visitFrom(h.Handler(routes.HTTPPort), stranger, "http://shop.test"+model.ReadyPath).Body.String())
		require.Equal(t, "token.print", visitFrom(h.Handler(routes.HTTPPort), stranger, "http://shop.test"+challengePath+"token").Body.String())
		require.Equal(t, "blog/1/index.html", visitFrom(h.Handler(routes.HTTPPort), stranger, "http://blog.shop.test/").Body.String())
		require.Equal(t, "private, max-age=60", visitFrom(r, office, "/orders").Header().Get("Cache-Control"))
		require.True(t, admitsConnection(r, office))
		require.False(t, admitsConnection(r, stranger))
		domains := []wire.Domain{{Name: "shop.test"}}
		require.Equal(t, routes.Table{"shop": {Domains: domains}}, routes.Table{"shop": {Backend: "process", Domains: domains, Rules: rules}}.WithoutGuarded())
	}
}

func TestPasswordReachesNeitherTheProcessNorTheLog(t *testing.T) {
	rules := wire.Rules{Access: passwordOrOffice(t)}
	_, r := guarded(t, rules)
	for range 2 { // Try twice: before and after the proxy has cached the correct password.
		for _, wrong := range []string{basic("team", password+"\x00"), basic("team", ""), "Basic !", "Bearer " + password, basic("other", password)} {
			w := visitFrom(r, stranger, "/orders", "Authorization", wrong)
			require.Equal(t, http.StatusUnauthorized, w.Code, wrong)
			require.Contains(t, w.Header().Get("WWW-Authenticate"), "Basic realm=")
		}
		for _, peer := range []string{stranger, office} {
			require.Equal(t, "process []", visitFrom(r, peer, "/orders", "Authorization", basic("team", password)).Body.String())
		}
	}
	require.Equal(t, `process ["Bearer own"]`, visitFrom(r, "[2001:db8::1]", "/orders", "Authorization", "Bearer own").Body.String())
	requests, notes := recorded(t, r)
	kept, err := json.Marshal(rules)
	require.NoError(t, err)
	require.NotRegexp(t, "sésame|"+basic("team", password)[6:20], fmt.Sprint(requests, notes, string(kept)))

	r.gate.SetRules(wire.Rules{Access: &wire.Access{Password: &wire.Verifier{}}})
	for _, given := range []string{"", password} {
		require.Equal(t, http.StatusUnauthorized, visitFrom(r, stranger, "/", "Authorization", basic("team", given)).Code, "the secret is not stored")
	}
}

func TestAccessRulesTrustOnlyConfiguredBalancers(t *testing.T) {
	h, r := guarded(t, wire.Rules{Access: &wire.Access{Addresses: []string{office, "10.0.0.0/8"}}})
	require.Equal(t, http.StatusForbidden, visitFrom(r, balancer, "/", "X-Forwarded-For", stranger).Code, "the balancer's address is not the visitor's")
	require.NoError(t, h.host.Apply(routes.HostState{Balancers: model.Balancers{TrustedProxies: []string{balancer}}}))
	for forwarded, want := range map[string]int{
		office: 200, stranger + ", " + office: 200, office + ":4711": 200, "::ffff:" + office: 200, office + ", " + stranger: 403, "unknown": 403,
	} {
		require.Equal(t, want, visitFrom(r, balancer, "/", "X-Forwarded-For", forwarded).Code, forwarded)
	}
	require.Equal(t, http.StatusForbidden, visitFrom(r, stranger, "/", "X-Forwarded-For", office).Code)

	t.Log("a second balancer in the admitted range admits nobody, and the output names it or the first, once")
	for _, header := range []string{"X-Forwarded-For", "X-Real-Ip", "Forwarded"} {
		require.Equal(t, http.StatusForbidden, visitFrom(r, "10.9.9.9", "/", header, office).Code, header)
	}
	require.Equal(t, http.StatusOK, visitFrom(r, "10.9.9.9", "/").Code)
	_, notes := recorded(t, r)
	require.Len(t, notes, 1)
	require.Contains(t, notes[0], "ignored the forwarding headers of "+balancer)
}

func TestMaintenancePageIsShownOnlyToVisitorsWhoPassTheAccessRule(t *testing.T) {
	maintenance := &wire.Maintenance{Addresses: []string{stranger}, RetryAfter: 2 * time.Minute, Page: "<p>Back soon"}
	_, r := guarded(t, wire.Rules{Access: &wire.Access{Addresses: []string{office}}, Maintenance: maintenance})
	require.Equal(t, http.StatusForbidden, visitFrom(r, stranger, "/").Code)
	w := visitFrom(r, office, "/")
	require.Equal(t, []string{"503", "120", "no-store", "<p>Back soon"},
		[]string{fmt.Sprint(w.Code), w.Header().Get("Retry-After"), w.Header().Get("Cache-Control"), w.Body.String()})
}

func TestProxyHoldsRequestsWhileAccessRulesLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := twoSites(t).environment("shop/production")
		r.gate.SetRules(wire.Rules{Unknown: true})
		require.Equal(t, http.StatusServiceUnavailable, visitFrom(r, office, "/").Code)
		time.AfterFunc(time.Second, func() { r.gate.SetRules(wire.Rules{Access: &wire.Access{Addresses: []string{office}}}) })
		require.Equal(t, http.StatusOK, visitFrom(r, office, "/").Code)
	})
}

func TestCORSPreflightOfAListedOriginNeedsNoPassword(t *testing.T) {
	const pages = "https://www.shop.test"
	rule := passwordOrOffice(t)
	rule.Origins = []string{"https://WWW.shop.test:443/"}
	p, e := guarded(t, wire.Rules{Access: rule})
	ask := func(method, origin, announced string) *httptest.ResponseRecorder {
		return visitWith(e, method, "/orders", http.Header{
			"Origin": {origin}, "Access-Control-Request-Method": {announced}, "Access-Control-Request-Headers": {"authorization,content-type"},
		})
	}
	w := ask("OPTIONS", pages, "DELETE")
	require.Equal(t, http.StatusNoContent, w.Code)
	require.Empty(t, w.Body.String())
	for name, want := range map[string]string{"Origin": pages, "Credentials": "true", "Methods": "DELETE", "Headers": "authorization,content-type"} {
		require.Equal(t, want, w.Header().Get("Access-Control-Allow-"+name))
	}
	for _, c := range [][3]string{
		{"GET", pages, "GET"}, {"OPTIONS", pages, ""}, {"OPTIONS", "", "GET"}, {"OPTIONS", "null", "GET"},
		{"OPTIONS", pages + ".other.test", "GET"}, {"OPTIONS", "http://www.shop.test", "GET"},
	} {
		require.Equal(t, http.StatusUnauthorized, ask(c[0], c[1], c[2]).Code, c)
	}
	require.Empty(t, p.TakeCounts(), "no request has reached the process")
}
