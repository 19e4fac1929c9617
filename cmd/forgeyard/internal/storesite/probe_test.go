// This file tests which requests an idle daemon makes to its bucket.

package storesite

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
)

func TestBucketProbeRepeatsEarlyOnlyAfterAFailure(t *testing.T) {
	now, failure := time.Now(), errors.New("refused")
	for name, c := range map[string]struct {
		last    Condition
		suspect bool
		want    bool
	}{
		"never probed":             {Condition{}, false, true},
		"healthy and recent":       {Condition{at: now.Add(-time.Minute), generation: 1}, false, false},
		"healthy and old":          {Condition{at: now.Add(-probeEvery), generation: 1}, false, true},
		"a request has failed":     {Condition{at: now.Add(-time.Minute), generation: 1}, true, true},
		"requests keep failing":    {Condition{at: now.Add(-time.Second), generation: 1}, true, false},
		"unusable":                 {Condition{at: now.Add(-reprobeEvery), generation: 1, Health: failure}, false, true},
		"another site's":           {Condition{at: now.Add(-reprobeEvery), generation: 1, Ownership: failure}, false, true},
		"another site's for long":  {Condition{at: now.Add(-reprobeEvery), generation: 1, Ownership: failure, foreign: 2}, false, false},
		"and then taken over":      {Condition{at: now.Add(-reprobeEvery), generation: 1, Ownership: failure, foreign: 2}, true, true},
		"a recovery has been made": {Condition{at: now}, false, true},
	} {
		require.Equal(t, c.want, c.last.due(now, 1, c.suspect), name)
	}
}

// flakyNotes is an in-memory fake of the small named files (notes) in an artifact store. It fails the
// next toBeFailed reads of the note named "question".
type flakyNotes struct {
	mu                sync.Mutex
	notes             map[string][]byte
	reads, toBeFailed int
}

func (n *flakyNotes) ReadNote(_ context.Context, name string) ([]byte, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if name == questionNote {
		if n.reads++; n.toBeFailed > 0 {
			n.toBeFailed--
			return nil, errors.New("503")
		}
	}
	return n.notes[name], nil
}

func (n *flakyNotes) WriteNote(_ context.Context, name string, text []byte) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.notes[name] = text
	return nil
}

func (n *flakyNotes) RemoveNote(ctx context.Context, name string) error {
	return n.WriteNote(ctx, name, nil)
}

func TestRaftFollowerAnswersTheBucketInUseCheckDespiteAFailedRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		notes := &flakyNotes{notes: map[string][]byte{}}
		follower := &Keeper{
			URL: "s3://bucket", notes: notes, Self: cluster.Identity{Name: "b", Node: fsm.NodeID{2}, Incarnation: fsm.IncarnationID{2}},
			View: func() (v cluster.View) {
				v.KnownLeader = fsm.NodeID{1}
				return v
			},
		}
		go follower.Answer(t.Context())
		time.Sleep(4*bucketPoll + 1500*time.Millisecond) // At this time the daemon has just polled the bucket.
		notes.mu.Lock()
		idle := notes.reads
		notes.toBeFailed = 1
		notes.mu.Unlock()
		require.InDelta(t, 5, idle, 1, "an idle daemon reads once in each bucketPoll")

		user, err := ask(t.Context(), notes, func() []fsm.IncarnationID { return nil }, bucketPatience)
		require.NoError(t, err)
		require.Equal(t, "daemon b", user)
		require.Zero(t, notes.toBeFailed)
	})
}
