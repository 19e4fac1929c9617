// This file tests that a job prefers a free agent that has its caches or its repository, but never waits for one.

package scheduler

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestJobPrefersAnAgentThatHasItsCachesAndRepository(t *testing.T) {
	of := func(scope, fallback, caches string) []want {
		return wantsOf([]string{scope, fallback, "", caches, "shop"})
	}
	main, topic, plain := of("main", "", "a\nb"), of("topic", "main", "b"), of("", "", "")
	var warm warmth
	warm.leased("cached", main)
	warm.leased("based", plain)
	warm.leased("topic", topic)
	cold, cached := agent{id: "a-cold", free: 8}, agent{id: "cached", free: 2}
	for name, c := range map[string]struct {
		wants  [][]want
		agents []agent
		want   []string
	}{
		"a cache outweighs room":          {[][]want{main}, []agent{cold, cached, {id: "based", free: 8}}, []string{"cached"}},
		"the default branch's cache":      {[][]want{of("new", "main", "a")}, []agent{cold, cached}, []string{"cached"}},
		"its own before that":             {[][]want{topic}, []agent{cached, {id: "topic", free: 1}}, []string{"topic"}},
		"a cache serves one job":          {[][]want{main, main}, []agent{cold, cached}, []string{"cached", "a-cold"}},
		"a base":                          {[][]want{plain}, []agent{cold, {id: "based", free: 5}}, []string{"based"}},
		"but not on a crowded agent":      {[][]want{plain}, []agent{cold, {id: "based", free: 4}}, []string{"a-cold"}},
		"no job waits for a busy agent":   {[][]want{main}, []agent{cold, {id: "cached"}}, []string{"a-cold"}},
		"nor goes to one that is doubted": {[][]want{main}, []agent{cold, {id: "cached", free: 1, doubted: true}}, []string{"a-cold"}},
		"the order of jobs stays":         {[][]want{nil, main}, []agent{{id: "cached", free: 1}}, []string{"cached"}},
	} {
		w := window{agents: c.agents, warmth: warm}
		for i, wants := range c.wants {
			w.jobs = append(w.jobs, job{id: string(rune('0' + i)), seq: int64(i), wants: wants})
		}
		var got []string
		for i, p := range plan(w, newTurns(), 100) {
			require.Equal(t, w.jobs[i].id, p.job, name)
			got = append(got, p.agent)
		}
		require.Equal(t, c.want, got, name)
	}
}
