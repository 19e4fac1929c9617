// This file tests how often a Namer asks the fleet, and which words of a message it replaces.

package versionname

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/client"
	release "github.com/forgeyard/forgeyard/roles/release/model"
)

const older, deleted = "0123456789ab", "ffffffffffff"

// releases answers like a daemon whose list of releases has only hash.
type releases struct {
	requests int
	failure  int // the status of every answer, or 0
}

func (d *releases) RoundTrip(r *http.Request) (*http.Response, error) {
	d.requests++
	w := httptest.NewRecorder()
	switch {
	case d.failure != 0:
		w.WriteHeader(d.failure)
	case r.URL.Path == "/v1/releases":
		fmt.Fprintf(w, `{"releases": [{"version": %q, "image_name": "shop:1.1"}]}`, hash)
	case r.URL.Path == "/v1/releases/shop/"+older:
		fmt.Fprint(w, `{"title": "Open the shop"}`)
	default:
		w.WriteHeader(http.StatusNotFound)
	}
	return w.Result(), nil
}

func (d *releases) namer() *Namer {
	return NewNamer(func(context.Context) (*client.Client, error) {
		return client.NewWithTransport([]string{"http://daemon"}, d)
	})
}

func TestNamerAsksOnceForEachVersion(t *testing.T) {
	var daemon releases
	n := daemon.namer()
	n.Remember(release.Release{Project: "shop", Version: "aaaaaaaaaaaa", Title: "Add coupons"})
	require.Equal(t, "Add coupons", n.Name("shop/live", "aaaaaaaaaaaa").Title)
	require.Empty(t, n.Name("shop/live", "1.4.0").Title)
	require.Zero(t, daemon.requests)
	for range 2 {
		require.Equal(t, "shop:1.1", n.Name("shop/live", hash).Title)
		require.Empty(t, n.Name("shop/live", deleted).Title)
		require.Equal(t, "Open the shop", n.Name("shop/staging", older).Title)
	}
	require.Equal(t, 3, daemon.requests)
	require.Equal(t, hash, (*Namer)(nil).Name("shop/live", hash).String())
}

func TestNamerPausesAfterAFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		daemon := releases{failure: http.StatusServiceUnavailable}
		n := daemon.namer()
		require.Equal(t, hash+" and "+older, n.Prose("shop/live", hash+" and "+older))
		require.Equal(t, 1, daemon.requests)
		daemon.failure = 0
		<-time.After(lookupPause)
		require.Equal(t, "shop:1.1", n.Name("shop/live", hash).Title)
	})
}

func TestProseGetsNamesButItsCommandsDoNot(t *testing.T) {
	for text, want := range map[string]string{
		"web1 serves H: it is switching":                  "web1 serves shop:1.1 (H): it is switching",
		"it lacks H. Ship a fix of H":                     "it lacks shop:1.1 (H). Ship a fix of H",
		"to run it: forgeyard env deploy a/b H; H may do": "to run it: forgeyard env deploy a/b H; shop:1.1 (H) may do",
		"--to H takes that back":                          "--to H takes that back",
		"shop:1.1 (H) is live":                            "shop:1.1 (H) is live",
		"/srv/H/log, sha256:H, H.tar and H0":              "/srv/H/log, sha256:H, H.tar and H0",
	} {
		expand := strings.NewReplacer("H", hash).Replace
		find := func(string) release.Release { return release.Release{ImageName: "shop:1.1"} }
		require.Equal(t, expand(want), InProse(expand(text), find))
	}
}
