// When a daemon makes requests to a bucket although nobody uses it.

package storesite

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
)

func TestProbeIsRepeatedSoonOnlyAfterTrouble(t *testing.T) {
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
		"a recovery has been made": {Condition{at: now}, false, true},
	} {
		require.Equal(t, c.want, c.last.due(now, 1, c.suspect), name)
	}
}

func TestOnlyTheLeaderPollsABucketForQuestions(t *testing.T) {
	self, other := fsm.NodeID{1}, fsm.NodeID{2}
	view := func(leader fsm.NodeID, feature fsm.FeatureVersion) (v cluster.View) {
		v.KnownLeader, v.Feature = leader, feature
		return v
	}
	for name, c := range map[string]struct {
		view  cluster.View
		stale bool
		since time.Duration
		want  bool
	}{
		"the leader":                  {view(self, fsm.Feature9), false, bucketPoll, true},
		"the leader, too early":       {view(self, fsm.Feature9), false, bucketPoll - time.Second, false},
		"a follower":                  {view(other, fsm.Feature9), false, time.Hour, false},
		"a follower that is cut off":  {view(other, fsm.Feature9), true, bucketPoll, true},
		"no leader":                   {view(fsm.NodeID{}, fsm.Feature9), false, bucketPoll, true},
		"beside the previous release": {view(other, fsm.Feature8), false, time.Second, true},
	} {
		require.Equal(t, c.want, pollsBucket(c.view, self, c.stale, c.since), name)
	}
}
