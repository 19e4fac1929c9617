// This file tests which environment gets a request when a domain has routes, and whose rules apply to it.

package proxy

import (
	"bufio"
	"crypto/tls"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"path"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

const shop, api, admin = "shop/production", "api/production", "admin/production"

// routedShop returns a proxy on which shop.test routes /api and /api/admin to two other environments. Each process
// answers with its environment, the target of the request and its Authorization header.
func routedShop(t *testing.T, change func(entries map[string]*routes.Entry)) *Proxy {
	p, table := twoSites(t), tableOfTwoSites()
	entries := map[string]*routes.Entry{shop: new(table[shop]), api: {}, admin: {}}
	for name, entry := range entries {
		process := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
			_, _ = io.WriteString(w, name+" "+req.RequestURI+req.Header.Get("Authorization"))
		}))
		t.Cleanup(process.Close)
		entry.Backend, entry.Version = process.Listener.Addr().String(), "1"
	}
	entries[shop].Paths = map[string]string{"/api": api, "/api/admin/": admin, "/gone": "gone/production"}
	change(entries)
	for name, entry := range entries {
		table[name] = *entry
	}
	p.Apply(table)
	return p
}

// askShop sends a request line as it is. It returns nil if net/http refuses that line.
func askShop(p *Proxy, peer, target string, header http.Header) *httptest.ResponseRecorder {
	req, err := http.ReadRequest(bufio.NewReader(strings.NewReader(
		"GET " + target + " HTTP/1.1\r\nHost: shop.test\r\n\r\n")))
	if err != nil {
		return nil
	}
	req.RemoteAddr, req.TLS = peer+":1234", &tls.ConnectionState{ServerName: "shop.test"}
	maps.Copy(req.Header, header)
	w := httptest.NewRecorder()
	p.Handler(routes.HTTPSPort).ServeHTTP(w, req)
	return w
}

func TestRoutesMatchWholeSegmentsAndRewriteNothing(t *testing.T) {
	p := routedShop(t, func(entries map[string]*routes.Entry) {
		entries[api].Paths = map[string]string{"/api/chained": admin}
	})
	for target, want := range map[string]string{
		"/api": api, "/api/": api, "/api?to=/../x": api, "/api/a%2Fb/c%20d": api, "/api//x": api, "/api/.x/a..b": api,
		"/api/x;v=1": api, "/api/100%25": api, "/api/administrator": api, "/api/chained": api, "/api/a/../b": api,
		"/api/admin": admin, "/api/admin/users": admin,
		"/apiary": shop, "/API": shop, "/x/api": shop, "/x?/api": shop, "/a//b": shop, "/caf%C3%A9": shop,
	} {
		require.Equal(t, want+" "+target, askShop(p, stranger, target, nil).Body.String())
	}
	require.Equal(t, api+" /api/x", askShop(p, stranger, "https://shop.test/api/x", nil).Body.String())
}

func TestAmbiguousPathsAreRefused(t *testing.T) {
	p := routedShop(t, func(map[string]*routes.Entry) {})
	for _, target := range []string{
		"//api", "/./api", "/x/../api", "/%61pi", "/api%2Fx", "/api;x/y", `/api\x`, "/api#x", "/api%00",
		"/api/../x", "/api/%2e%2E/x", "/api/..%2fx", "/api/%252e%252e/x", "/api/..;/x", `/api/..\x`, "/api/%5c..%5cx",
		"/api//admin", "/api/%61dmin", "/api/x/../admin", "/api/a%2Fb/%2e%2e/%2e%2e/x", "/api/../x//../api/y",
		"/api/a%2Fb/../..%2Finternal", "/api/a%252Fb/..%2F..%252Finternal", "/api/x%5Cy/../..%5Cinternal",
		"/api/..#/api", "https://shop.test/api/../x", "/api/" + strings.Repeat(`%2e;\%255c`, 5000),
	} {
		require.Equal(t, http.StatusBadRequest, askShop(p, stranger, target, nil).Code, target)
	}
	require.Empty(t, p.TakeCounts(), "such requests are no errors of any environment")
}

func TestPathInAnotherCaseIsRefusedOnlyIfThatWouldAvoidARule(t *testing.T) {
	p := routedShop(t, func(entries map[string]*routes.Entry) {
		entries[admin].Rules = wire.Rules{Access: &wire.Access{Addresses: []string{office}}}
	})
	for target, want := range map[string]int{
		"/api/ADMIN": http.StatusBadRequest, "/API/admin/users": http.StatusBadRequest,
		"/api/%41dmin": http.StatusBadRequest, "/API/orders": http.StatusOK, "/api/ADMINISTRATOR": http.StatusOK,
	} {
		require.Equal(t, want, askShop(p, stranger, target, nil).Code, target)
	}
}

func TestTargetWithoutAnHTTPProcessAnswers503(t *testing.T) {
	p := routedShop(t, func(entries map[string]*routes.Entry) {
		entries[shop].Settings.SinglePage = true
		*entries[api] = routes.Entry{}
		entries[admin].Protocol = model.ProtocolTCP
	})
	for _, target := range []string{"/api/x", "/api/admin", "/gone"} {
		answer := askShop(p, stranger, target, http.Header{"Accept": {"text/html"}})
		require.Equal(t, http.StatusServiceUnavailable, answer.Code, target)
	}
}

func TestRulesOfOwnerAndTargetBothApply(t *testing.T) {
	withPassword := wire.Rules{Access: passwordOrOffice(t)}
	officeOnly := wire.Rules{Access: &wire.Access{Addresses: []string{office}}}
	closed := wire.Rules{Maintenance: &wire.Maintenance{}}
	signedIn := http.Header{"Authorization": {basic("team", password)}}
	for name, c := range map[string]struct {
		owner, target wire.Rules
		header        http.Header
		page, route   int
	}{
		"the owner's password":        {withPassword, wire.Rules{}, nil, 401, 401},
		"the target's password":       {wire.Rules{}, withPassword, nil, 200, 401},
		"one password for both":       {withPassword, withPassword, signedIn, 200, 200},
		"only the owner's is met":     {withPassword, officeOnly, signedIn, 200, 403},
		"the owner's maintenance":     {closed, wire.Rules{}, nil, 503, 503},
		"the target's maintenance":    {wire.Rules{}, closed, nil, 200, 503},
		"only the owner asks for one": {withPassword, wire.Rules{}, signedIn, 200, 200},
	} {
		p := routedShop(t, func(e map[string]*routes.Entry) { e[shop].Rules, e[api].Rules = c.owner, c.target })
		require.Equal(t, c.page, askShop(p, stranger, "/x", c.header.Clone()).Code, name)
		answer := askShop(p, stranger, "/api/x", c.header.Clone())
		require.Equal(t, c.route, answer.Code, name)
		if c.route == http.StatusOK {
			require.Equal(t, api+" /api/x", answer.Body.String(), "the process must not see the password")
			require.Equal(t, "private", answer.Header().Get("Cache-Control"), name)
		}
	}

	t.Log("the other applications of the domain get neither that password, nor lose credentials of their own")
	p := routedShop(t, func(e map[string]*routes.Entry) { e[admin].Rules = withPassword })
	for target, process := range map[string]string{"/x": shop, "/api/x": api} {
		for _, own := range []string{basic("team", "another"), basic("team", "another"), "Bearer x"} {
			answer := askShop(p, stranger, target, http.Header{"Authorization": {own}})
			require.Equal(t, process+" "+target+own, answer.Body.String())
		}
		answer := askShop(p, stranger, target, http.Header{"Authorization": {basic("anybody", password)}})
		require.Equal(t, process+" "+target, answer.Body.String())
	}
}

func TestRoutedRequestCountsOnlyForItsTarget(t *testing.T) {
	p := routedShop(t, func(map[string]*routes.Entry) {})
	askShop(p, stranger, "/api/orders", nil)
	counts, records := p.TakeCounts(), p.takeRecords()
	require.Len(t, counts, 1)
	require.Equal(t, api, counts[0].Environment)
	require.EqualValues(t, 1, counts[0].Answered)
	require.Len(t, records, 1)
	require.Equal(t, api, records[0].Environment)
	require.Contains(t, string(records[0].Record.Requests), `"host":"shop.test","method":"GET","path":"/api/orders"`)
}

func TestBrowserReachesTheProcessBehindASinglePage(t *testing.T) {
	p := routedShop(t, func(entries map[string]*routes.Entry) {
		entries[shop].Settings = model.Proxy{SinglePage: true, SinglePageExcept: &[]string{"/auth/"}}
	})
	const page = "shop/2/public/index.html"
	for target, want := range map[string]string{
		"/orders/7": page, "/authors": page,
		"/auth": shop + " /auth", "/auth/back?code=1": shop + " /auth/back?code=1", "/api/back": api + " /api/back",
	} {
		require.Equal(t, want, askShop(p, stranger, target, http.Header{"Accept": {"text/html"}}).Body.String())
	}
}

// readingsOfServers returns what several kinds of server take a path for. It shares no code with package paths.
func readingsOfServers(raw string) []string {
	decoded, _ := url.PathUnescape(raw) // The request has been parsed, so its escapes are valid.
	var servlet []string
	for segment := range strings.SplitSeq(raw, "/") {
		segment, _, _ = strings.Cut(segment, ";")
		segment, _ = url.PathUnescape(segment)
		servlet = append(servlet, segment)
	}
	browser := strings.NewReplacer(`\`, "/", "%2e", ".", "%2E", ".").Replace(raw)
	readings := []string{
		raw, decoded, path.Clean(decoded), path.Clean(strings.ReplaceAll(decoded, `\`, "/")),
		path.Clean(strings.Join(servlet, "/")), new(url.URL).ResolveReference(&url.URL{Path: browser}).Path,
	}
	if twice, err := url.PathUnescape(decoded); err == nil {
		readings = append(readings, path.Clean(twice))
	}
	return readings
}

func TestNoSpellingOfAPathAvoidsATargetsAccessRule(t *testing.T) {
	p := routedShop(t, func(entries map[string]*routes.Entry) {
		entries[shop].Static = nil
		entries[admin].Rules = wire.Rules{Access: &wire.Access{Addresses: []string{office}}}
	})
	pieces := rapid.SliceOfN(rapid.SampledFrom([]string{
		"/", "/", "/api", "/admin", "/x", "/..", "/.", "api", "admin", ".", "..", "//", `\`, ";", "%",
		"%2e", "%2E%2e", "%2f", "%5c", "%25", "%252e", "%252f", "%61pi", "%61dmin",
	}), 0, 7)
	starts := rapid.SampledFrom([]string{"/", "/api", "/api/", "/api/admin", "/api/admin/"})
	publisherOf := func(reading string) string {
		switch {
		case strings.HasPrefix(reading+"/", "/api/admin/"):
			return admin
		case strings.HasPrefix(reading+"/", "/api/"):
			return api
		}
		return shop
	}
	seen := map[string]int{}
	sample.Reaching(t, func(t *rapid.T) {
		for range 20 {
			target := starts.Draw(t, "start") + strings.Join(pieces.Draw(t, "pieces"), "")
			peer := rapid.SampledFrom([]string{office, stranger}).Draw(t, "peer")
			answer := askShop(p, peer, target, nil)
			if answer == nil {
				continue
			}
			seen[http.StatusText(answer.Code)]++
			if answer.Code != http.StatusOK {
				continue
			}
			reached, received, _ := strings.Cut(answer.Body.String(), " ")
			seen[reached]++
			require.False(t, reached == admin && peer == stranger, "%s has avoided the access rule", target)
			for _, reading := range readingsOfServers(received) {
				require.Equal(t, reached, publisherOf(reading), "a server may read %s as %s", received, reading)
			}
		}
	}, sample.Uncounted(seen, shop, api, admin, "Bad Request", "Forbidden"))
}
