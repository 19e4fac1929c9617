// This file tests how the CLI prints the cluster status as seen by other daemons.

package shell

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/health"
)

// Just after the leader dies, one daemon may report UNKNOWN for one request and healthy for the next.
// So the output must only quote what the other daemon said, and not claim that the daemons agree.
func TestStatusPrintsAnotherDaemonsViewWithoutClaimingAgreement(t *testing.T) {
	var p Painter
	p.OtherViews(FleetStatus{
		ClusterStatus: health.ClusterStatus{Headline: health.Unknown},
		OtherViews:    []otherView{{Name: "node-c", Headline: health.Unknown, Reasons: []string{"it has not caught up"}}},
	})
	require.Equal(t, "other view: node-c says UNKNOWN: it has not caught up\n", p.String())
}
