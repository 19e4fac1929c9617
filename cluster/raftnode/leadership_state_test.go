// This file tests the transitions between the leadership states.

package raftnode

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestLeadershipStateFollowsItsTransitionTable(t *testing.T) {
	type state = leadershipState
	type facts = leadershipFacts
	for name, c := range map[string]struct {
		from  state
		facts facts
		want  state
	}{
		"a follower stays one":                      {state{}, facts{term: 3}, state{following, 0}},
		"winning an election is not enough to lead": {state{}, facts{term: 3, raftLeader: true}, state{establishing, 3}},
		"the barrier is still pending":              {state{establishing, 3}, facts{term: 3, raftLeader: true}, state{establishing, 3}},
		"the barrier is applied":                    {state{establishing, 3}, facts{term: 3, raftLeader: true, barrierApplied: true}, state{leading, 3}},
		"the barrier is from an earlier term":       {state{establishing, 3}, facts{term: 5, raftLeader: true, barrierApplied: true}, state{establishing, 5}},
		"leadership is lost during the barrier":     {state{establishing, 3}, facts{term: 4, barrierApplied: true}, state{following, 0}},
		"a leader stays one":                        {state{leading, 3}, facts{term: 3, raftLeader: true}, state{leading, 3}},
		"a leader steps down":                       {state{leading, 3}, facts{term: 3}, state{following, 0}},
		"leadership is lost and won again":          {state{leading, 3}, facts{term: 5, raftLeader: true}, state{establishing, 5}},
		"a leader fails":                            {state{leading, 3}, facts{term: 3, raftLeader: true, failed: true}, state{failed, 0}},
		"a follower fails":                          {state{}, facts{term: 3, failed: true}, state{failed, 0}},
		"a failed node never leads":                 {state{failed, 0}, facts{term: 4, raftLeader: true, barrierApplied: true}, state{failed, 0}},
	} {
		require.Equal(t, c.want, c.from.next(c.facts), name)
	}
}
