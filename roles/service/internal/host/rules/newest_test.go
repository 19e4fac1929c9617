// This file tests which rules a host keeps when its order changes.

package rules

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

func TestHostEnforcesWhicheverAccessRulesAreNewer(t *testing.T) {
	var (
		saved, lost, later = wire.Edition{Generation: 1, Number: 1}, wire.Edition{Generation: 1, Number: 5}, wire.Edition{Generation: 2, Number: 2}

		private = wire.Rules{Access: &wire.Access{Addresses: []string{"203.0.113.7"}}}
		closed  = wire.Rules{Maintenance: &wire.Maintenance{Page: "back soon"}}
		both    = wire.Rules{Access: private.Access, Maintenance: closed.Maintenance}
	)
	of := func(access, maintenance wire.Edition) *wire.Editions {
		return &wire.Editions{Access: access, Maintenance: maintenance}
	}
	for name, c := range map[string]struct {
		own, order              *wire.Editions
		holds                   bool
		enforced, ordered, want wire.Rules
		reported                wire.KeptRules
	}{
		"a lost access rule stays":          {own: of(lost, saved), order: of(saved, saved), enforced: private, want: private, reported: wire.KeptRules{Access: new(true)}},
		"an ended maintenance stays ended":  {own: of(saved, lost), order: of(saved, saved), ordered: closed, reported: wire.KeptRules{Maintenance: new(false)}},
		"lost changes that cancel out":      {own: of(lost, lost), order: of(saved, saved)},
		"a host that was absent catches up": {own: of(saved, saved), order: of(lost, saved), ordered: private, want: private},
		"a later change replaces only its own rule": {
			own: of(lost, lost), order: of(saved, later), enforced: both, want: private, reported: wire.KeptRules{Access: new(true)},
		},
		"a lost rule that was never fetched admits nobody": {
			own: of(lost, saved), order: of(saved, saved), enforced: wire.Rules{Unknown: true},
			want: wire.Rules{Access: &wire.Access{}}, reported: wire.KeptRules{Access: new(true)},
		},
		"an upgrade does not open a site that the database has lost": {
			order: &wire.Editions{}, holds: true, enforced: private, want: private, reported: wire.KeptRules{Access: new(true)},
		},
		"an order without editions is obeyed": {own: of(lost, lost), enforced: both},
	} {
		n := Newest{Editions: c.own}.follow(c.order, c.enforced, c.holds)
		require.Equal(t, c.want, n.over(c.ordered), name)
		require.Equal(t, c.reported, n.differences(c.ordered), name)
		require.Equal(t, n, n.follow(c.order, wire.Rules{Unknown: true}, c.holds), "%s: the order is repeated during a fetch", name)
	}
}
