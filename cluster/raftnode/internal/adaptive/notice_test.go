// This file tests when a leader lengthens its Raft timeouts.

package adaptive

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestLeaderNotifiesFollowersBeforeRaisingItsTimeouts(t *testing.T) {
	var leader Notice
	start := time.Unix(1e9, 0)
	patient := func(lapses int, now, confirmed time.Duration) bool {
		return Trouble{Lapses: leader.Lapses(lapses, true, start.Add(now), start.Add(confirmed))}.Patient()
	}
	require.Equal(t, troubleLimit, new(Notice).Lapses(troubleLimit, false, start, start), "a follower does not wait")
	require.False(t, patient(troubleLimit, 0, 0))
	require.False(t, patient(troubleLimit, time.Second, noticeTime/2), "it was cut off before the followers could hear")
	require.True(t, patient(troubleLimit, time.Second, time.Second))
	require.False(t, patient(0, time.Hour, time.Hour))
	require.False(t, patient(troubleLimit, 2*time.Hour, 2*time.Hour), "each period of patience is announced")
}
