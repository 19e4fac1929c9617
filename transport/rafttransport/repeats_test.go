// This file tests when the transport delays a redundant, empty AppendEntries request, and when it finally sends it.

package rafttransport

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"
)

func TestOnlyRedundantEmptyAppendsAreDelayed(t *testing.T) {
	type request = raft.AppendEntriesRequest
	const soon = 300 * time.Millisecond
	later := func(tr *Transport, index uint64) { time.AfterFunc(soon, func() { tr.Appending(index) }) }
	for name, c := range map[string]struct {
		change func(*Transport, *request)
		waits  time.Duration
	}{
		"a repeat":              {func(*Transport, *request) {}, repeatEvery},
		"until the log grows":   {func(tr *Transport, _ *request) { later(tr, 10) }, soon},
		"until leadership ends": {func(tr *Transport, _ *request) { later(tr, 0) }, soon},
		"the log has grown":     {func(tr *Transport, _ *request) { tr.Appending(10) }, 0},
		"entries":               {func(_ *Transport, q *request) { q.Entries = []*raft.Log{{Index: 10}} }, 0},
		"another term":          {func(_ *Transport, q *request) { q.Term++ }, 0},
		"a new commit index": {func(tr *Transport, _ *request) {
			tr.repeats.acknowledged("b", &request{Term: 2, PrevLogEntry: 9, LeaderCommitIndex: 8})
		}, 0},
		"an entry is not committed": {func(tr *Transport, q *request) { q.LeaderCommitIndex = 8; tr.repeats.acknowledged("b", q) }, 0},
		"the last one failed":       {func(tr *Transport, q *request) { tr.repeats.wait(nil, "b", q) }, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				tr, q := &Transport{}, &request{Term: 2, PrevLogEntry: 9, LeaderCommitIndex: 9}
				tr.Appending(9)
				tr.repeats.acknowledged("b", q)
				c.change(tr, q)
				begun := time.Now()
				tr.repeats.wait(nil, "b", q)
				require.Equal(t, c.waits, time.Since(begun))
			})
		})
	}
}
