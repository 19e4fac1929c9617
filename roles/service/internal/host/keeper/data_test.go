// The decisions about the home and about the volumes of a restore.

package keeper

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

func TestHomeRecordFollowsOnlyHigherNumbers(t *testing.T) {
	here, there := wire.Home{Number: 2, Host: "a", Here: true}, wire.Home{Number: 3, Host: "b"}
	storedHere := wire.Home{Number: 2, Host: "a", Here: true, Stored: true}
	for name, c := range map[string]struct {
		has, want wire.Home
		ordered   *wire.Home
		cluster   string
		lost      bool
	}{
		"a first home":                          {ordered: &here, want: here},
		"a hand-over":                           {has: here, ordered: &there, want: there},
		"an order from a restored database":     {has: there, ordered: &storedHere, want: there},
		"a database from before the first home": {has: there, want: there},
		"an empty disk":                         {ordered: &storedHere, lost: true},
		"another fleet":                         {has: there, ordered: &here, cluster: "new", want: here},
	} {
		record, lost := homeRecord{Home: c.has, Cluster: "old"}.follow(c.ordered, c.cluster)
		require.Equal(t, c.want, record.Home, name)
		require.Equal(t, c.lost, lost, name)
	}
}

func TestNextActionOfASwap(t *testing.T) {
	for facts, want := range map[swapFacts]swapAction{
		{won: "A", idle: true}:                      swapNothing,
		{wanted: "A"}:                               swapHalt,
		{wanted: "A", idle: true}:                   swapBegin,
		{wanted: "A", pending: "A"}:                 swapTry,
		{pending: "A", won: "A"}:                    swapKeep,
		{pending: "A", undecided: true, idle: true}: swapHalt,
		{pending: "A"}:                              swapHalt,
		{pending: "A", won: "earlier", idle: true}:  swapUndo,
		{pending: "A", wanted: "B", idle: true}:     swapUndo,
	} {
		require.Equal(t, want, facts.next(), "%+v", facts)
	}
}
