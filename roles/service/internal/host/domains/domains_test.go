// This file tests when domains are fetched or removed, and which certificates stay.

package domains

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestHostReconcilesItsDomainsWithItsOrder(t *testing.T) {
	for name, c := range map[string]struct {
		order *Order
		fetch fetchState
		want  action
	}{
		"no order since the boot":              {nil, fetchState{}, keep},
		"the database has lost the names":      {&Order{Holds: true}, fetchState{}, keep},
		"the last name was removed":            {&Order{}, fetchState{}, remove},
		"the host leaves":                      {&Order{Digest: "served", Leaving: true}, fetchState{}, remove},
		"nothing has changed":                  {&Order{Digest: "served"}, fetchState{}, keep},
		"the names have changed":               {&Order{Digest: "new"}, fetchState{digest: "served"}, fetchNew},
		"a request is under way":               {&Order{Digest: "new"}, fetchState{running: true}, keep},
		"the last request failed":              {&Order{Digest: "new"}, fetchState{digest: "new", problem: "lost"}, fetchAgain},
		"the names are served but not on disk": {&Order{Digest: "served"}, fetchState{digest: "served", problem: "disk full"}, fetchAgain},
	} {
		require.Equal(t, c.want, decide(c.order, "served", c.fetch), name)
	}
}

func TestCertificateIsServedUntilItsReplacementArrives(t *testing.T) {
	served := wire.Domains{List: []wire.Domain{{Name: "shop.example.org", PEM: "old"}}}
	for name, c := range map[string]struct {
		next wire.Domain
		want string
	}{
		"renewed":        {wire.Domain{Name: "shop.example.org", PEM: "new"}, "new"},
		"none is sent":   {wire.Domain{Name: "shop.example.org"}, "old"},
		"TLS is off now": {wire.Domain{Name: "shop.example.org", TLS: model.TLSNone}, ""},
		"another name":   {wire.Domain{Name: "blog.example.org"}, ""},
	} {
		require.Equal(t, c.want, merge(served, wire.Domains{List: []wire.Domain{c.next}}, time.Now()).List[0].PEM, name)
	}
}
