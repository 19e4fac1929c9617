// This file tests what is reported after a request for a site's front page.

package envops

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestShipReportsTheHTTPStatusOfTheDeployedWebsite(t *testing.T) {
	for _, c := range []struct {
		status        int // the site's HTTP status; 0 means that its port is closed
		maintenance   bool
		note, failure string
	}{
		{status: 200, note: "with the status 200; this machine does not trust"},
		{status: 401, note: "with the status 401"},
		{status: 503, maintenance: true, note: "it is in maintenance"},
		{status: 503, failure: "answers with the status 503"},
		{note: "got no answer"},
	} {
		server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(c.status) }))
		if t.Cleanup(server.Close); c.status == 0 {
			server.Close()
		}
		var out strings.Builder
		note := func(format string, args ...any) { fmt.Fprintf(&out, format, args...) }
		site := url.URL{Scheme: "https", Host: strings.Replace(server.Listener.Addr().String(), "127.0.0.1", "shop.localhost", 1)}
		err := Visit{InMaintenance: c.maintenance}.Report(t.Context(), site, Output{Progress: note, Note: note})
		if c.failure != "" {
			require.ErrorContains(t, err, c.failure)
		} else {
			require.NoError(t, err)
			require.Contains(t, out.String(), c.note)
		}
	}
}

func TestVisitFollowsRedirectsOnlyWithinItsSite(t *testing.T) {
	elsewhere := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		t.Error("the visit has left its site")
	}))
	defer elsewhere.Close()
	for location, want := range map[string]int{"/login": 500, "/": 302, elsewhere.URL: 302} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/login" {
				w.WriteHeader(http.StatusInternalServerError)
				return
			}
			http.Redirect(w, r, location, http.StatusFound)
		}))
		status, err := askSite(t.Context(), url.URL{Scheme: "http", Host: server.Listener.Addr().String()}, true)
		server.Close()
		require.NoError(t, err)
		require.Equal(t, want, status, location)
	}
}
