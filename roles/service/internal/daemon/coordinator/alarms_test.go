// Which failures after the watch are news.

package coordinator

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

func TestJudgeService(t *testing.T) {
	now := time.Date(2026, 3, 1, 12, 0, 30, 0, time.UTC)
	minute := func(ago time.Duration, requests, errors int64) record.RequestCount {
		return record.RequestCount{Minute: now.Truncate(time.Minute).Add(-ago * time.Minute), Requests: requests, Errors: errors}
	}
	type counts = []record.RequestCount
	healthy := wire.Report{Healthy: true}
	const undecided = newsKind("")
	for name, c := range map[string]struct {
		report wire.Report
		counts counts
		want   newsKind
	}{
		"no requests":                  {healthy, nil, serviceMended},
		"healthy between crashes":      {wire.Report{Healthy: true, Restarts: 3}, nil, serviceFailing},
		"fewer crashes":                {wire.Report{Healthy: true, Restarts: 2}, nil, undecided},
		"each has crashed once":        {wire.Report{Healthy: true, Restarts: 3, ProcessRestarts: map[string]int{"w.1": 1, "w.2": 1, "w.3": 1}}, nil, undecided},
		"one worker keeps crashing":    {wire.Report{Healthy: true, Restarts: 4, ProcessRestarts: map[string]int{"w.1": 1, "w.2": 3}}, nil, serviceFailing},
		"it fails its probes":          {wire.Report{Problem: "no answer"}, nil, serviceFailing},
		"the watch judges for itself":  {wire.Report{Watching: true, Restarts: 5}, nil, undecided},
		"a busy hour hides no outage":  {healthy, counts{minute(2, 9000, 0), minute(1, 100, 90), minute(0, 50, 50)}, serviceFailing},
		"few requests add up":          {healthy, counts{minute(20, 10, 10), minute(9, 5, 5), minute(3, 5, 1)}, serviceFailing},
		"too few requests":             {healthy, counts{minute(0, 19, 19)}, undecided},
		"just below half":              {healthy, counts{minute(0, 100, 49)}, undecided},
		"the errors have ended":        {healthy, counts{minute(2, 900, 900), minute(1, 100, 1)}, serviceMended},
		"errors of an earlier version": {healthy, counts{minute(40, 900, 900)}, serviceMended},
	} {
		e := &record.Environment{Live: &record.Rollout{FinishedAt: new(now.Add(-30 * time.Minute))}, Reports: map[string]wire.Report{"web1": c.report}}
		require.Equal(t, c.want, judgeService(e, []string{"web1"}, c.counts, now).kind, name)
	}
}

func TestOnlyALastingChangeIsNews(t *testing.T) {
	var a alarms
	now := time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	lost, back := judgeHosts(nil, []string{"web1"}), judgeHosts([]string{"web1"}, nil)
	judge := func(times int, v verdict, told ...string) (news []string) {
		for range times {
			now = now.Add(judgeEvery)
			news = append(news, a.news(map[string]verdict{"hosts": v}, told, now)...)
		}
		return news
	}
	require.Empty(t, judge(6, lost))
	require.Empty(t, judge(1, back))
	require.Empty(t, judge(6, lost), "the time begins anew")
	now = now.Add(time.Hour)
	require.Empty(t, judge(6, lost), "an outage of the database does not count")
	require.Equal(t, []string{"hosts"}, judge(1, lost))
	require.Empty(t, judge(20, lost, "hosts"), "people know")
	require.Equal(t, []string{"hosts"}, judge(7, back, "hosts"))
}
