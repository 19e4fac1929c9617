// This file tests which unresponsive hosts are skipped by a running rollout, and by its watch period.

package plan

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestRolloutSkipsUnresponsiveHostsOnlyAsItsPolicyAllows(t *testing.T) {
	for name, c := range map[string]struct {
		phase             model.Phase
		applying, allowed int
		silent            []int
		newCoordinator    bool
		want              string
	}{
		"before anything runs":    {phase: model.Stage, allowed: 1, silent: []int{0}, want: "web1"},
		"none may be absent":      {phase: model.Stage, silent: []int{0}},
		"one too many":            {phase: model.Prepare, allowed: 1, silent: []int{1, 2}},
		"all of them":             {phase: model.Stage, allowed: 3, silent: []int{0, 1, 2}},
		"just after a failover":   {phase: model.Stage, allowed: 1, silent: []int{0}, newCoordinator: true},
		"the host of a migration": {phase: model.Before, allowed: 1, silent: []int{0}},
		"beside a migration":      {phase: model.Before, allowed: 1, silent: []int{1}, want: "web2"},
		"the canary":              {phase: model.Canary, applying: 1, allowed: 1, silent: []int{0}},
		"in a batch":              {phase: model.Apply, applying: 2, allowed: 1, silent: []int{1}, want: "web2"},
		"beside the canary":       {phase: model.Soak, applying: 1, allowed: 1, silent: []int{2}, want: "web3"},
		"in the commit":           {phase: model.Commit, applying: 3, allowed: 1, silent: []int{2}, want: "web3"},
	} {
		p := newTestPlanner()
		r := p.startIn(c.phase)
		r.Progress.Applying, r.Policy.Absent = c.applying, c.allowed
		for _, i := range c.silent {
			p.disconnect(i, silentAfter+time.Second)
		}
		if c.newCoordinator {
			p.term.Since = noon
		}
		p.step()
		require.Equal(t, c.want, strings.Join(r.Progress.Absent, " "), name)
		require.Len(t, r.Progress.Hosts, 3-len(r.Progress.Absent), name)
		require.Equal(t, c.phase, r.Progress.Phase, name)
	}
}

func TestUnresponsiveCanaryDelaysTheRolloutAndThenRevertsIt(t *testing.T) {
	for name, c := range map[string]struct {
		phase     model.Phase
		policy    model.Policy
		silent    []int
		blameless bool
	}{
		"after its start":     {phase: model.Canary, policy: model.Policy{Absent: 1}, silent: []int{0}},
		"at the soak's end":   {phase: model.Soak, policy: model.Policy{Absent: 1, Canary: 1}, silent: []int{0}},
		"between two batches": {phase: model.Apply, policy: model.Policy{Absent: 1, Canary: 1}, silent: []int{0}},
		"the second canary":   {phase: model.Soak, policy: model.Policy{Absent: 2, Canary: 2}, silent: []int{1}},
		"none may be absent":  {phase: model.Soak, policy: model.Policy{Canary: 1}, silent: []int{0}, blameless: true},
		"all are silent":      {phase: model.Soak, policy: model.Policy{Absent: 1, Canary: 1}, silent: []int{0, 1, 2}, blameless: true},
	} {
		p := newTestPlanner()
		r := p.startIn(c.phase)
		r.Policy, r.Progress.Applying = c.policy, max(1, c.policy.Canary)
		p.obey(r)
		stepAfter := func(silence time.Duration) {
			for _, i := range c.silent {
				p.disconnect(i, silence)
			}
			p.step()
		}
		stepAfter(silentAfter + time.Second)
		require.Empty(t, p.changed, name)
		stepAfter(time.Minute)
		require.Equal(t, model.Revert, r.Progress.Phase, name)
		require.Equal(t, c.blameless, r.Progress.Blameless, name)
	}
}

func TestRolloutReplacesAStoppingCanaryHostWithoutRerunningTheBeforeHook(t *testing.T) {
	p := newTestPlanner()
	r := p.startIn(model.Soak)
	r.Progress.Applying, r.Policy, r.Revision.Service.Before = 1, model.Policy{Absent: 1, Canary: 1, Soak: model.Duration(time.Minute)}, []string{"./migrate"}
	p.beginStop(0)
	p.step()
	require.Equal(t, model.Canary, r.Progress.Phase, "the soak begins again")
	for i, step := range []model.Step{model.NoStep, model.Applied, model.Prepared} {
		order, _ := orderPlanner{p.Planner}.wanted(p.snapshot.Hosts[i])
		require.Equal(t, step, order.Step)
		require.False(t, order.Before)
	}
}

func TestWatchSkipsAbsentHostsOnlyAsItsPolicyAllows(t *testing.T) {
	watching := func(host string) func(*planner) {
		return func(p *planner) { p.changeReport(host, func(r *wire.Report) { r.Watching = true }) }
	}
	for name, c := range map[string]struct {
		change func(*planner)
		want   string
	}{
		"an absent host that still watches": {func(*planner) {}, "web3"},
		"one that has not switched":         {func(p *planner) { p.Reports["web3"] = wire.Report{} }, "web3"},
		"one that has passed":               {func(p *planner) { p.Reports["web3"] = p.Reports["web1"] }, ""},
		"one that is back":                  {func(p *planner) { p.hosts["web3"] = p.hosts["web1"] }, ""},
		"one that has just left":            {func(p *planner) { p.disconnect(2, time.Second) }, ""},
		"the watch has just ended":          {func(p *planner) { p.Live.FinishedAt = new(noon.Add(-time.Minute)) }, ""},
		"none may be absent":                {func(p *planner) { p.Live.Policy.Absent = 0 }, ""},
		"the rollout has left one out":      {func(p *planner) { p.Live.Progress.Absent = []string{"web4"} }, ""},
		"another host still watches":        {watching("web2"), ""},
		"two are absent":                    {func(p *planner) { watching("web2")(p); p.disconnect(1, time.Minute) }, ""},
		"another host has switched back":    {func(p *planner) { p.changeReport("web1", func(r *wire.Report) { r.Rejected = "exit 1" }) }, ""},
		"just after a failover":             {func(p *planner) { p.term.Since = noon }, ""},
	} {
		p := newTestPlanner()
		p.Live.Policy, p.Live.FinishedAt = model.Policy{Absent: 1, Watch: new(model.Duration(time.Minute))}, new(noon.Add(-time.Minute-watchPatience))
		p.Live.Progress.Hosts, p.Live.Progress.Prior = []string{"web1", "web2", "web3"}, "older"
		for host := range p.Reports {
			p.changeReport(host, func(r *wire.Report) { r.Healthy = true })
		}
		watching("web3")(p)
		p.disconnect(2, time.Minute)
		c.change(p)
		step := p.Step()
		if c.want == "" {
			require.Nil(t, step.Narrowed, name)
			continue
		}
		require.Equal(t, []string{c.want}, step.Narrowed.Progress.Absent, name)
		require.Len(t, p.Live.Progress.Hosts, 3, "%s: the snapshot is shared", name)
		p.changeReport("web3", func(r *wire.Report) { r.Decision, r.Rejected = p.LiveID, "exit 1" })
		require.True(t, p.WantsRollback(), name)
		p.Live = step.Narrowed
		require.False(t, p.WantsRollback(), name)
	}
}

func TestRemovingAHostEndsTheCommandsThatItWasRunning(t *testing.T) {
	for _, labelledAgain := range []bool{false, true} {
		p := newTaskPlanner(noon.Add(time.Hour))
		p.addStart(model.CommandRunning)
		r := p.startIn(model.Revert)
		r.Revision.Service.Timeout, r.Progress.BeforeUntil = model.Duration(time.Hour), noon.Add(time.Hour)
		p.Orders["web1"] = p.Orders["none"]
		p.disconnect(0, time.Minute)
		require.Empty(t, p.CommandChanges().Updated, "an absent host may still run the task")
		require.True(t, p.awaitBefore(r))

		delete(p.hosts, "web1")
		if labelledAgain {
			p.hosts["web1"] = model.Host{Name: "web1"}
		}
		require.Equal(t, model.CommandLost, p.CommandChanges().Updated[0].State)
		require.False(t, p.awaitBefore(r))
	}
}

func TestQueuedExecIsReassignedOnlyIfItsHostIsUnresponsive(t *testing.T) {
	unanswered := func(p *planner) { p.changeReport("web1", func(r *wire.Report) { r.Stamp.Seq-- }) }
	for name, c := range map[string]struct {
		change func(*planner)
		want   string
	}{
		"it has acknowledged the order": {func(*planner) {}, "web1"},
		"it has not":                    {unanswered, "web2"},
		"it has just been asked":        {func(p *planner) { unanswered(p); p.Commands[0].RequestedAt = noon }, "web1"},
		"it is absent":                  {func(p *planner) { p.disconnect(0, time.Minute) }, "web2"},
		"the caller has named it":       {func(p *planner) { unanswered(p); p.Commands[0].HostNamed = true }, "web1"},
		"it has the volumes":            {func(p *planner) { unanswered(p); p.Live.Revision.Service.Volumes = map[string]string{"a": "a"} }, "web1"},
		"it has claimed the command": {func(p *planner) {
			p.disconnect(0, time.Minute)
			p.Commands[0].State, p.Commands[0].LeaseUntil = model.CommandRunning, new(noon.Add(time.Hour))
		}, "web1"},
	} {
		p := newTaskPlanner(noon.Add(time.Hour))
		exec := p.addStart(model.CommandWaiting)
		exec.Task, exec.Host, exec.RequestedAt = "", "web1", noon.Add(-execOfferTime)
		c.change(p)
		p.CommandChanges()
		require.Equal(t, c.want, exec.Host, name)
	}
}
