// This file tests what counts as proof that a view was current.

package raftnode

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestFollowerConfirmsItsViewOnlyAfterCatchingUp(t *testing.T) {
	start := time.Now()
	at := func(s int) time.Time { return start.Add(time.Duration(s) * time.Second) }
	var c confirmation
	require.True(t, c.at().IsZero())
	c.answered(answer{at: at(1), index: 10}, 10)
	require.Equal(t, at(1), c.at())
	// These ping replies show that the leader is ahead of this node. They must not confirm the view until
	// this node catches up, because its state machine could be hung.
	c.answered(answer{at: at(2), index: 12}, 10)
	c.answered(answer{at: at(3), index: 14}, 10)
	require.Equal(t, at(1), c.at())
	c.appliedTo(13)
	require.Equal(t, at(2), c.at())
	c.appliedTo(14)
	require.Equal(t, at(3), c.at())
	// The confirmed time must never move backwards, and the zero time must not count as a confirmation.
	c.raise(at(1))
	c.raise(time.Time{})
	require.Equal(t, at(3), c.at())
	// When the queue of waiting replies is full, it keeps the oldest ones, however many more arrive.
	for i := range 3 * pingsInFlight {
		c.answered(answer{at: at(10 + i), index: uint64(100 + i)}, 14)
	}
	require.Len(t, c.waiting, pingsInFlight)
	c.appliedTo(100)
	require.Equal(t, at(10), c.at())
	c.answered(answer{at: at(50), index: 101}, 100)
	c.appliedTo(101)
	require.Equal(t, at(50), c.at(), "the newest of an index counts")
	// Simulate a race: the caller read the applied index as 100, but entry 101 was applied before this call.
	c.answered(answer{at: at(60), index: 101}, 100)
	require.Equal(t, at(60), c.at())
}
