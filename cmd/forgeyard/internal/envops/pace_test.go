// This file tests the pauses between polls, in virtual time.

package envops

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestPollingSlowsDownAfterTheFirstSecondOfWaiting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const read = 100 * time.Millisecond
		p := NewQuickPace()
		<-time.After(read)
		require.Equal(t, read/2, p.pauseAfter(read))
		<-time.After(time.Second)
		require.Equal(t, 5*read, p.pauseAfter(read))
	})
}
