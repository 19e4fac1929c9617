// This file tests the pause between two interim backups.

package backup

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestRestFollowsTheWorkWithinItsLimits(t *testing.T) {
	for work, want := range map[time.Duration]time.Duration{
		0: time.Minute, 5 * time.Second: 100 * time.Second, 30 * time.Second: 3 * time.Minute,
		2 * time.Minute: 2 * time.Minute, time.Hour: time.Minute,
	} {
		require.Equal(t, want, restAfter(work), work)
	}
}
