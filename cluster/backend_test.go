// What a view says about its own age.

package cluster

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestFreshnessOfAViewThatWasNeverConfirmedHasNoAge(t *testing.T) {
	now := time.Now()
	require.Equal(t, "no quorum has confirmed the view", View{}.Freshness(now))
	require.Equal(t, "the view was last confirmed 1.5s ago", View{Confirmed: now.Add(-1500 * time.Millisecond)}.Freshness(now))
}
