// This file tests the lines that show the status which other daemons report.

package shell

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/health"
)

// Just after the leader dies, a daemon may report the status UNKNOWN and yet answer the next request as healthy.
func TestStatusPrintsAnotherDaemonsViewWithoutClaimingAgreement(t *testing.T) {
	var p Painter
	p.OtherViews(FleetStatus{
		ClusterStatus: health.ClusterStatus{Headline: health.Unknown},
		OtherViews:    []otherView{{Name: "node-c", Headline: health.Unknown, Reasons: []string{"it has not caught up"}}},
	})
	require.Equal(t, "other view: node-c says UNKNOWN: it has not caught up\n", p.String())
}
