// This file tests that a host recovers by itself when one download from the daemon fails, for each kind of download.

package host_test

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport"
)

// fetchFault is a failure that the fake daemon injects into a download.
type fetchFault func(context.Context, *transport.Stream)

var fetchFaults = map[string]fetchFault{
	"is refused": func(_ context.Context, s *transport.Stream) { send(s, wire.FetchAnswer{Error: "the query has failed"}) },
	"is postponed": func(_ context.Context, s *transport.Stream) {
		send(s, wire.FetchAnswer{Error: "no database", Retry: true})
	},
	"breaks off": func(_ context.Context, s *transport.Stream) { send(s, wire.FetchAnswer{}) },
	"times out":  func(ctx context.Context, _ *transport.Stream) { <-ctx.Done() },
	"stalls":     func(ctx context.Context, s *transport.Stream) { send(s, wire.FetchAnswer{}); <-ctx.Done() },
}

// offer makes the fake daemon respond to the fetch request f with value, encoded as JSON. It returns f.Digest.
func offer[T any](d *daemon, f wire.Fetch, value T) string {
	text, err := json.Marshal(value)
	require.NoError(d.t, err)
	d.with(func() { d.blobs[f.Digest] = text })
	return f.Digest
}

// catchUpWith marks instance i as live in the next order, to simulate a host that has missed the instance's rollout.
func (d *daemon) catchUpWith(i wire.Instance) {
	d.live = wire.Decision{ID: "missed", Number: d.live.Number + 1, Instance: &i}
}

func TestHostReachesItsDesiredStateDespiteOneFailedDownload(t *testing.T) {
	// Each case prepares the next order. It returns the digest of the download that will fail, and the page that a visitor then gets.
	for thing, prepare := range map[string]func(simulation) (digest, page string){
		"a release": func(s simulation) (string, string) {
			i := s.web("2")
			s.catchUpWith(i)
			return i.Revision.Files[0].Digest, "2"
		},
		"an image": func(s simulation) (string, string) {
			i := s.instance("2", ":8080", model.Service{Image: "image.tar", Run: []string{"serve"}}, map[string]string{"image.tar": "layers"})
			s.catchUpWith(i)
			return i.Revision.Files[1].Digest, "2"
		},
		"a secret": func(s simulation) (string, string) {
			i := s.instance("2", ":8080", model.Service{Run: []string{"serve"}, Secrets: []string{"TOKEN"}}, nil)
			i.ID = "01J00000000000000000000002"
			i.Revision.Stored.Instance, i.Revision.Stored.Versions = i.ID, map[string]int64{"TOKEN": 1}
			s.catchUpWith(i)
			return offer(s.daemon, wire.FetchSecrets(shop, i.ID), map[string]string{"TOKEN": "a long value"}), "2"
		},
		"the domains with their certificates": func(s simulation) (string, string) {
			s.domains = "new"
			return offer(s.daemon, wire.FetchDomains(shop), wire.Domains{Digest: "new", List: []wire.Domain{{Name: "shop.test", TLS: model.TLSNone}}}), "1"
		},
		"a rule": func(s simulation) (string, string) {
			s.rules = "new"
			return offer(s.daemon, wire.FetchRules(shop), wire.Rules{Digest: "new", Access: &wire.Access{Addresses: []string{"192.0.2.1"}}}), "1"
		},
		"a maintenance page": func(s simulation) (string, string) {
			s.rules = "new"
			return offer(s.daemon, wire.FetchRules(shop), wire.Rules{Digest: "new", Maintenance: &wire.Maintenance{Page: "soon"}}), "soon"
		},
	} {
		for how, fault := range fetchFaults {
			t.Run(thing+" "+how, func(t *testing.T) {
				simulate(t, func(t *testing.T, s simulation) {
					digest, page := prepare(s)
					s.with(func() { s.faults = map[string]fetchFault{digest: fault} })
					s.order(nil)
					s.await("the host has converged", func(r wire.Report) bool {
						return r.Serving == s.live.Instance.ID && r.Domains == s.domains && r.Rules == s.rules && r.Problem == ""
					})
					s.with(func() { require.Empty(t, s.faults, "no request has failed") })
					require.Equal(t, page, s.host.Send(shop, httptest.NewRequest(http.MethodGet, "/", nil)).Body.String())
				})
			})
		}
	}
}
