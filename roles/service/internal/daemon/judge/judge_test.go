// This file tests the health that is reported for an environment on two hosts after each kind of fault.

package judge

import (
	"cmp"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

var now = time.Date(2026, 3, 1, 12, 0, 30, 0, time.UTC)

func healthy() *Place {
	p := &Place{Environment: &record.Environment{Name: "shop/live", SetAt: now, Reports: map[string]wire.Report{}}}
	p.Now = now
	p.Live = &record.Rollout{ID: "r", Instance: "i", Selector: []string{"web"}, FinishedAt: new(now.Add(-30 * time.Minute))}
	p.Served = p.Live
	for _, name := range []string{"web1", "web2"} {
		p.Hosts = append(p.Hosts, model.Host{Name: name, Labels: p.Live.Selector, Present: true})
		p.Reports[name] = wire.Report{Decision: "r", Serving: "i", Healthy: true}
	}
	p.NoteSelected(p.Hosts)
	p.Environments = append(p.Environments, p.Environment)
	return p
}

type fault = func(*Place)

func absent(i int) fault { return func(p *Place) { p.Hosts[i].Present = false } }

// reports returns a fault that makes both hosts send the report r.
func reports(r wire.Report) fault {
	r.Decision, r.Serving = "r", cmp.Or(r.Serving, "i")
	return func(p *Place) { p.Reports["web1"], p.Reports["web2"] = r, r }
}

func homeOnFirst(p *Place) {
	p.Home.Host = "web1"
	delete(p.Reports, "web2")
}

func backedUp(p *Place) { p.Settings.Backup = &model.Backup{Repository: "/backups"} }

func withVolume(p *Place) { p.Live.Revision.Service.Volumes = map[string]string{"rows": "rows"} }

func deadKeeper(p *Place) {
	p.Hosts[0].Node, p.Hosts[0].KeeperError = "a", "dial unix: connection refused"
}

func unlabelled(p *Place) { p.Hosts[0].Labels = nil }

func onlyOnFirst(process string) fault {
	return func(p *Place) {
		p.Hosts[0].Labels = []string{"web", "first"}
		p.Live.Revision.Service.Processes = map[string]model.Process{model.Web: {}, "worker": {}}
		p.Live.Revision.Service.Processes[process] = model.Process{Hosts: []string{"first"}}
	}
}

func TestEnvironmentStatusGivesAStateAndAdviceForEachFault(t *testing.T) {
	for name, c := range map[string]struct {
		faults    []fault
		state     model.HealthState
		code, fix string
	}{
		"one host is absent":           {[]fault{absent(0)}, model.Degraded, CodeAbsent, "env status shop/live"},
		"both are absent":              {[]fault{absent(0), absent(1)}, model.Down, CodeDown, "host label HOST web"},
		"the home is absent":           {[]fault{homeOnFirst, backedUp, absent(0)}, model.Down, CodeDown, "env restore shop/live --to web2"},
		"the spare is absent too":      {[]fault{homeOnFirst, backedUp, absent(0), absent(1)}, model.Down, CodeDown, "--to HOST"},
		"the home is given up":         {[]fault{homeOnFirst, backedUp, unlabelled, absent(0), absent(1)}, model.Down, CodeDown, "--to HOST"},
		"a home without a backup":      {[]fault{homeOnFirst, absent(0)}, model.Down, CodeDown, "without the data"},
		"volumes without a home":       {[]fault{withVolume, absent(0), absent(1)}, model.Down, CodeDown, "without the data"},
		"only the keeper is dead":      {[]fault{homeOnFirst, absent(0), deadKeeper}, model.Down, CodeDown, "restart the keeper"},
		"a home without its label":     {[]fault{homeOnFirst, unlabelled}, model.Down, CodeDown, "host label web1 web"},
		"unhealthy everywhere":         {[]fault{reports(wire.Report{Problem: "exit 1"})}, model.Down, CodeDown, "env logs"},
		"only web is unhealthy":        {[]fault{reports(wire.Report{Problem: "x", Processes: "job 1/1, web 0/1"})}, model.Down, CodeDown, ""},
		"only a worker is unhealthy":   {[]fault{reports(wire.Report{Problem: "x", Processes: "job 0/1, web 1/1"})}, model.Degraded, CodeCrashing, ""},
		"web has no host":              {[]fault{onlyOnFirst(model.Web), absent(0)}, model.Down, CodeDown, ""},
		"a worker has no host":         {[]fault{onlyOnFirst("worker"), absent(0)}, model.Degraded, CodeDown, ""},
		"the old version serves":       {[]fault{reports(wire.Report{Serving: "old", Healthy: true})}, model.Degraded, CodeNotSwitched, ""},
		"a lost decision serves":       {[]fault{reports(wire.Report{Serving: "lost", Healthy: true, Holds: true})}, model.Degraded, CodeHolds, ""},
		"a full disk":                  {[]fault{func(p *Place) { p.Hosts[0].Disks = []model.Disk{{Size: 1 << 30}} }}, model.Healthy, CodeDiskFull, "web1"},
		"a domain lacks a certificate": {[]fault{func(p *Place) { p.Domains = []record.Domain{{TLS: model.TLSOwn}} }}, model.Healthy, CodeDomainFailing, ""},
	} {
		p := healthy()
		require.Empty(t, p.Judge(nil).Problems)
		for _, fault := range c.faults {
			fault(p)
		}
		j, finding := p.Judge(nil), Summarize(p.Snapshot, nil).Findings()[0]
		require.Equal(t, c.state, j.State, name)
		require.Equal(t, []string{c.code, c.code}, []string{j.Problems[0].Code, finding.Code}, name)
		require.Contains(t, finding.Fix, c.fix, name)
		for _, problem := range j.Problems {
			if kinds[rank(problem.Code)].Severity == failure {
				require.NotEmpty(t, problem.Topic, "%s: every failure raises an alarm", name)
			}
			if !p.Hosts[1].Present {
				require.NotRegexp(t, "forgeyard [^;]*web2", problem.Detail+";"+problem.Fix, "%s: no command names an absent host", name)
			}
		}
	}
}

func TestSeparateCopiesOfADatabaseRaiseAnAlarm(t *testing.T) {
	p := healthy()
	withVolume(p)
	p.Live.Progress.Hosts = []string{"web1", "web2"}
	require.Empty(t, p.Judge(nil).Problems, "only a tcp service needs a home")

	p.Live.Revision.Service.Protocol = model.ProtocolTCP
	problems := p.Judge(nil).Problems
	require.Len(t, problems, 1)
	require.Equal(t, TopicService, problems[0].Topic)
	require.Regexp(t, "^web1, web2 .*forgeyard env home shop/live HOST", problems[0].Detail)

	p.Settings.Home = new(false)
	require.Empty(t, p.Judge(nil).Problems)
	p.Settings.Home = nil
	homeOnFirst(p)
	require.Empty(t, p.Judge(nil).Problems, "the other host is not in trouble")
}

func TestDoctorWaitsForAHostThatMayBeReconnecting(t *testing.T) {
	p := healthy()
	p.Hosts = []model.Host{{Name: "web1", Labels: p.Live.Selector, LastSeen: &now}}
	require.Equal(t, model.Down, p.Judge(nil).State)
	require.Empty(t, Summarize(p.Snapshot, nil))
	p.Now = now.Add(2 * patience)
	require.Equal(t, "environments that are down: 1", Summarize(p.Snapshot, nil).Findings()[0].Summary)
}

func TestMissingWorkerDoesNotMarkItsEnvironmentDown(t *testing.T) {
	both := Summary{{Code: CodeDown, Down: true}, {Code: CodeDown}}
	require.Equal(t, "environments that are down: 1", both.Findings()[0].Summary)
}

func TestServiceHealthDependsOnReportsAndErrorRates(t *testing.T) {
	minute := func(ago time.Duration, requests, errors int64) record.RequestCount {
		return record.RequestCount{Minute: now.Truncate(time.Minute).Add(-ago * time.Minute), Requests: requests, Errors: errors}
	}
	type counts = []record.RequestCount
	well := wire.Report{Healthy: true}
	const failing, undecided, sound = "failing", "undecided", "sound"
	for name, c := range map[string]struct {
		report wire.Report
		counts counts
		want   string
	}{
		"no requests":                  {well, nil, sound},
		"healthy between crashes":      {wire.Report{Healthy: true, Restarts: 3}, nil, failing},
		"fewer crashes":                {wire.Report{Healthy: true, Restarts: 2}, nil, undecided},
		"each has crashed once":        {wire.Report{Healthy: true, Restarts: 3, ProcessRestarts: map[string]int{"w.1": 1, "w.2": 1, "w.3": 1}}, nil, undecided},
		"one worker keeps crashing":    {wire.Report{Healthy: true, Restarts: 4, ProcessRestarts: map[string]int{"w.1": 1, "w.2": 3}}, nil, failing},
		"it fails its probes":          {wire.Report{Problem: "no answer"}, nil, failing},
		"the watch judges for itself":  {wire.Report{Watching: true, Restarts: 5}, nil, undecided},
		"a busy hour hides no outage":  {well, counts{minute(2, 9000, 0), minute(1, 100, 90), minute(0, 50, 50)}, failing},
		"few requests add up":          {well, counts{minute(20, 10, 10), minute(9, 5, 5), minute(3, 5, 1)}, failing},
		"too few requests":             {well, counts{minute(0, 19, 19)}, undecided},
		"just below half":              {well, counts{minute(0, 100, 49)}, undecided},
		"the errors have ended":        {well, counts{minute(2, 900, 900), minute(1, 100, 1)}, sound},
		"errors of an earlier version": {well, counts{minute(40, 900, 900)}, sound},
	} {
		p, got := healthy(), sound
		reports(c.report)(p)
		j := p.Judge(c.counts)
		if !j.Changing && slices.ContainsFunc(j.Problems, func(p Problem) bool { return p.Topic == TopicService }) {
			got = failing
		} else if j.Changing || j.Unsettled[TopicService] {
			got = undecided
		}
		require.Equal(t, c.want, got, name)
	}
}

func TestOutageSpreadsThroughCircularDependencies(t *testing.T) {
	p := healthy()
	homeOnFirst(p)
	p.Live.Revision.Uses = map[string]string{"x": "c/live"}
	for user, used := range map[string]string{"b/live": p.Name, "c/live": "b/live", "d/live": "other/live"} {
		e := healthy().Environment
		e.Name, e.Live.Revision.Uses = user, map[string]string{"x": used}
		p.Environments = append(p.Environments, e)
	}
	got := ""
	for _, effect := range Without(p.Snapshot, []string{"web1"}) {
		got += fmt.Sprintf("%s %s; ", effect.Name, effect.Impact)
	}
	require.Equal(t, "b/live indirect; c/live indirect; d/live degraded; shop/live down; ", got)
	require.True(t, p.Hosts[0].Present, "the snapshot is not changed")
}

func TestDoctorReportsAHostAsASinglePointOfFailure(t *testing.T) {
	require.Equal(t, CodeNeedsAllHosts, SinglePoints(healthy().Snapshot)[0].Code)
	for _, fault := range []fault{homeOnFirst, onlyOnFirst("worker")} {
		p := healthy()
		p.Settings.Rollout.Absent = 1
		require.Empty(t, SinglePoints(p.Snapshot))
		fault(p)
		require.Equal(t, "shop/live on web1", SinglePoints(p.Snapshot)[0].Evidence)
	}
}

func TestHostLossPredictionAccountsForDependenciesOnTheSameHost(t *testing.T) {
	used, user := healthy(), healthy()
	used.Name, used.Live.Selector = "api/live", []string{"api"}
	user.Live.Revision.Uses, user.Live.Progress.Addresses = map[string]string{"api": used.Name}, map[string]string{"api": wire.OwnCopyAddress("7000")}
	s := user.Snapshot
	s.Hosts = []model.Host{
		{Name: "web1", Labels: []string{"web", "api"}, Present: true}, {Name: "web2", Labels: []string{"web", "api"}, Present: true},
		{Name: "spare", Labels: []string{"api"}, Present: true},
	}
	used.Reports["spare"] = used.Reports["web1"]
	used.NoteSelected(s.Hosts)
	s.Environments = []*record.Environment{used.Environment, user.Environment}
	impacts := func(lost string) (all []diagnosis.Impact) {
		for _, effect := range Without(s, []string{lost}) {
			all = append(all, effect.Impact)
		}
		return all
	}
	require.Equal(t, []diagnosis.Impact{diagnosis.ImpactDegraded, diagnosis.ImpactDegraded}, impacts("web1"))
	require.Equal(t, []diagnosis.Impact{diagnosis.ImpactDegraded}, impacts("spare"))

	used.Reports["web2"] = wire.Report{Decision: "r", Serving: "i", Problem: "exit status 1"}
	require.Equal(t, []diagnosis.Impact{diagnosis.ImpactDegraded, diagnosis.ImpactIndirect}, impacts("web1"), "the copy on spare does not help web2")
}
