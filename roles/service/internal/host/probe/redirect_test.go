// This file tests which redirects of the front page a probe follows, and what it makes of their targets.

package probe

import (
	"net/http"
	"net/http/httptest"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// site is an application whose front page redirects. It records its requests, and the warnings of its probe.
type site struct {
	Observer
	mu       sync.Mutex
	asked    []string
	sessions int
	warnings []string
}

func (s *site) Warn(_ wire.WarningCode, text string) { s.warnings = append(s.warnings, text) }

func (s *site) probe(t *testing.T, frontPageLeadsTo string, visitor model.Visitor) *httpProbe {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.mu.Lock()
		defer s.mu.Unlock()
		redirect := func(to string) {
			w.Header().Set("Location", to)
			w.WriteHeader(http.StatusFound)
		}
		if r.URL.Path == "/" {
			redirect(frontPageLeadsTo)
			return
		}
		s.asked = append(s.asked, r.Header.Get("X-Forwarded-Proto")+"://"+r.Host+r.RequestURI)
		switch _, noSession := r.Cookie("session"); {
		case r.URL.Path == "/session" && noSession != nil:
			s.sessions++
			http.SetCookie(w, &http.Cookie{Name: "session", Value: "1", Secure: true})
			redirect("/session")
		case r.URL.Path == "/self":
			redirect("http://shop.test/self")
		case r.URL.Path == "/en/":
			redirect("../500")
		case r.URL.Path == "/endless":
			redirect("/endless?" + r.URL.RawQuery + "x")
		default:
			if status, err := strconv.Atoi(r.URL.Path[1:]); err == nil {
				w.WriteHeader(status)
			}
		}
	}))
	t.Cleanup(server.Close)
	health := model.Health{FrontPage: new(true)}
	target := Target{Address: server.Listener.Addr().String(), Health: health, Visitor: visitor}
	return &httpProbe{Target: target, transport: server.Client().Transport, observer: s}
}

func follower() model.Visitor {
	domains := []string{"shop.test", "www.shop.test", "*.users.test"}
	own := strings.Join(domains, " ")
	return model.Visitor{Domain: "shop.test", HTTPS: true, FollowsRedirects: true, OwnDomains: own}
}

func TestFrontPageCheckTreatsARoutedPathAsAnotherSite(t *testing.T) {
	for _, c := range []struct {
		own, others string
		isAsked     bool
	}{
		{"", "/500", false}, {"", "/500/", false}, {"", "/50 /500/x", true},
		{"/api", "/", false}, {"/500", "/", true},
	} {
		var s site
		visitor := follower()
		visitor.OwnPaths, visitor.OtherPaths = c.own, c.others
		err := s.probe(t, "/500", visitor).run(t.Context())
		require.Equal(t, c.isAsked, err != nil, "%+v: %v", c, err)
	}
}

func TestFrontPageCheckFollowsRedirectsOnlyWithinItsOwnDomains(t *testing.T) {
	for location, c := range map[string]struct{ asks, failure string }{
		"/200?next=/a b":               {"https://shop.test/200?next=/a%20b", ""},
		"/401":                         {"https://shop.test/401", ""},
		"/500?token=x":                 {"https://shop.test/500?token=x", "redirects to /500, which answered 500"},
		"500#top":                      {"https://shop.test/500", "500"},
		"/en/":                         {"https://shop.test/500", "500"},
		"http://SHOP.test:80/503":      {"https://shop.test/503", "503"},
		"//www.shop.test/500":          {"https://www.shop.test/500", "500"},
		"https://u:p@a.users.test/500": {"https://a.users.test/500", "500"},
		"/self":                        {"https://shop.test/self", "redirects to itself"},

		"https://login.example/500":           {},
		"https://shop.test.example/500":       {},
		"https://shop.test@login.example/500": {},
		"https://shop.test:8443/500":          {},
		"https://a.users.test:8443/500":       {},
		"ftp://shop.test/500":                 {},
		"/%zz":                                {},
		"":                                    {},
	} {
		var s site
		err := s.probe(t, location, follower()).run(t.Context())
		if c.failure == "" {
			require.NoError(t, err, location)
		} else {
			require.ErrorContains(t, err, c.failure, location)
		}
		var last string
		if len(s.asked) > 0 {
			last = s.asked[len(s.asked)-1]
		}
		require.Equal(t, c.asks, last, location)
		require.Empty(t, s.warnings, location)
	}
}

func TestServiceWithoutADomainHasItsRelativeRedirectsFollowed(t *testing.T) {
	require.ErrorContains(t, new(site).probe(t, "/500", model.Visitor{FollowsRedirects: true}).run(t.Context()), "500")
}

func TestReleaseThatWentLiveOnARedirectStaysHealthy(t *testing.T) {
	var s site
	require.NoError(t, s.probe(t, "/500", model.Visitor{Domain: "shop.test", HTTPS: true}).run(t.Context()))
	require.Empty(t, s.asked)
}

func TestProbesShareOneSessionAndStopFollowingAnEndlessChain(t *testing.T) {
	var s site
	withSession, endless := s.probe(t, "/session", follower()), s.probe(t, "/endless", follower())
	for range 3 {
		require.NoError(t, withSession.run(t.Context()))
	}
	require.Equal(t, 1, s.sessions)

	s.asked = nil
	require.NoError(t, endless.run(t.Context()))
	require.Len(t, s.asked, maxRedirects)
	require.Len(t, s.warnings, 1)
}

func TestLogOmitsTheSuccessfulRequestsOfAFollowedRedirect(t *testing.T) {
	lines := NewLines(model.Health{}, func(string) {})
	for line, omitted := range map[string]bool{
		`"GET /login?next=/ HTTP/1.1" 200 12 "forgeyard-health"`: true,
		`method=GET path=/login status=200 ua=forgeyard-health`:  true,
		`"GET /login?next=/ HTTP/1.1" 500 12 "forgeyard-health"`: false,
		`"GET /login?next=/ HTTP/1.1" 200 12 "curl"`:             false,
	} {
		lines.expectPage(&url.URL{Path: "/login", RawQuery: "next=/"})
		lines.expect()
		require.Equal(t, omitted, lines.Omit(line), line)
	}
}
