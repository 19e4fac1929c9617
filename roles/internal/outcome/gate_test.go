// This file tests the gate's decision, and the outcome that it is based on, as pure functions.

package outcome

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	service "github.com/forgeyard/forgeyard/roles/service/model"
)

var decidedAt = time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)

// passed returns a gate that is open: version 2 went live on two hosts a minute ago, and has passed its watch period of 30 s.
func passed() *Gate {
	host := func(name string) Host {
		return Host{Name: name, Present: true, Number: 7, Serving: "i2", Healthy: true}
	}
	return &Gate{After: "shop/staging", Version: "2", ChannelVersion: "1", Promoted: true, Facts: &Facts{
		Environment: "shop/staging", Version: "2", Now: decidedAt.Add(time.Minute), Follows: "shop/beta", ChannelVersion: "2", Published: true,
		Rollout:   &Rollout{ID: "r2", State: service.Live, Number: 7, Instance: "i2", RequestedBy: "follow", FinishedAt: decidedAt, Replaced: "1"},
		Decisions: []Decision{{Action: service.Deploy, Number: 7, Hosts: []string{"a", "b"}, FinishedAt: decidedAt}},
		Hosts:     []Host{host("a"), host("b")},
	}}
}

type change func(*Gate, *Facts)

func at(since time.Duration) change { return func(_ *Gate, f *Facts) { f.Now = decidedAt.Add(since) } }

func hostB(edit func(*Host)) change { return func(_ *Gate, f *Facts) { edit(&f.Hosts[1]) } }

func rollout(edit func(*Rollout)) change { return func(_ *Gate, f *Facts) { edit(f.Rollout) } }

func watchFails(switchedBack bool) change {
	return func(_ *Gate, f *Facts) {
		last := &f.Decisions[len(f.Decisions)-1]
		last.Failure, last.SwitchedBack = "b: it exited", switchedBack
	}
}

// replacedBy returns a test modifier that makes a later rollout replace the version on all connected hosts.
func replacedBy(next Next, since time.Duration) change {
	return func(_ *Gate, f *Facts) {
		next.Number, next.FinishedAt, next.RequestedBy = max(next.Number, 8), decidedAt.Add(since), "alice"
		f.Next, f.Stopped = &next, next.Action == service.Stop
		for i, h := range f.Hosts {
			if h.Present {
				f.Hosts[i].Number, f.Hosts[i].Serving = next.Number, "i3"
			}
		}
	}
}

// again returns a test modifier that makes another rollout of the same version go live on all connected hosts.
func again(action service.Action, since time.Duration) change {
	return func(_ *Gate, f *Facts) {
		r := f.Rollout
		r.Number, r.FinishedAt, r.Policy = r.Number+1, decidedAt.Add(since), service.Policy{}
		if action == service.Rollback {
			r.Policy.Watch = new(service.Duration)
		}
		d := Decision{Action: action, Number: r.Number, Policy: r.Policy, FinishedAt: r.FinishedAt}
		for i, h := range f.Hosts {
			if h.Present {
				f.Hosts[i].Number, d.Hosts = r.Number, append(d.Hosts, h.Name)
			}
		}
		f.Decisions, f.Now = append(f.Decisions, d), r.FinishedAt.Add(time.Minute)
	}
}

func TestGateOpensOnlyAfterTheWatchHasPassed(t *testing.T) {
	cutOff := hostB(func(h *Host) { h.Present, h.Watching = false, true })
	removed := func(_ *Gate, f *Facts) { f.Hosts = f.Hosts[:1] }
	newer := Next{Action: service.Deploy, Version: "3"}
	noRollout := func(_ *Gate, f *Facts) { f.Rollout, f.Decisions = nil, nil }
	first := rollout(func(r *Rollout) { r.Replaced = "" })
	unwatched := func(_ *Gate, f *Facts) { f.Decisions[len(f.Decisions)-1].Policy.Watch = new(service.Duration) }
	for name, c := range map[string]struct {
		changes []change
		state   State
		fate    service.Fate
		why     string
	}{
		"live through its watch":  {nil, Open, service.FateLive, ""},
		"within its watch":        {[]change{at(29 * time.Second)}, Waiting, service.FateLive, "must stay healthy"},
		"a host still watches":    {[]change{hostB(func(h *Host) { h.Watching = true })}, Waiting, service.FateLive, "must stay healthy"},
		"a host is unhealthy":     {[]change{hostB(func(h *Host) { h.Healthy = false })}, Waiting, service.FateLive, "must stay healthy"},
		"a rollback is requested": {[]change{func(_ *Gate, f *Facts) { f.RollingBack = true }}, Waiting, service.FateLive, "must stay healthy"},
		"a host is switching":     {[]change{hostB(func(h *Host) { h.Serving = "i1" })}, Waiting, service.FateDeploying, "is deploying 2"},
		"a host does not switch":  {[]change{hostB(func(h *Host) { h.Serving = "i1" }), at(time.Hour)}, Waiting, service.FateLagging, "not served by b"},
		"no host is left": {
			[]change{func(_ *Gate, f *Facts) { f.Hosts = nil }, at(time.Hour)}, Waiting, service.FateLagging, "no host is present",
		},
		"its rollout runs": {[]change{rollout(func(r *Rollout) { r.State = service.Running })}, Waiting, service.FateDeploying, "is deploying 2"},
		"reverted": {
			[]change{rollout(func(r *Rollout) { r.State, r.Reason = service.Reverted, "why" })}, Shut, service.FateReverted, "reverted 2: why",
		},
		"reverted by a host": {
			[]change{rollout(func(r *Rollout) { r.State, r.Blameless = service.Reverted, true })}, Waiting, service.FateReverted, "tries 2 again",
		},
		"overruled by a person": {
			[]change{rollout(func(r *Rollout) { r.State, r.Overruled = service.Superseded, true })}, Shut, service.FateSkipped, "skipped 2",
		},
		"its channel has moved on": {[]change{noRollout, func(_ *Gate, f *Facts) { f.ChannelVersion = "3" }}, Shut, service.FateSkipped, "skipped 2"},
		"about to arrive":          {[]change{noRollout}, Waiting, service.FateNone, "from the channel shop/beta yet"},
		"a tag": {
			[]change{noRollout, func(g *Gate, _ *Facts) { g.Promoted = false }}, Waiting, service.FateNone, "release promote shop 2 --to beta",
		},
		"deployed only by hand": {
			[]change{noRollout, func(_ *Gate, f *Facts) { f.Follows = "" }}, Waiting, service.FateNone, "env deploy shop/staging 2",
		},
		"the channel rolled back": {
			[]change{func(g *Gate, _ *Facts) { g.ChannelRolledBack = true }}, Shut, service.FateLive, "shop/beta has rolled 2 back",
		},
		"rolled back before the environment was set again": {
			[]change{noRollout, func(_ *Gate, f *Facts) { f.Follows, f.WasRolledBack = "", true }}, Shut, service.FateRolledBack, "deleted and set again",
		},
		"a rollback passes":       {[]change{noRollout, func(g *Gate, _ *Facts) { g.Rollback = true }}, Open, service.FateNone, ""},
		"the same version passes": {[]change{noRollout, func(g *Gate, _ *Facts) { g.ChannelVersion = "2" }}, Open, service.FateNone, ""},

		"superseded":  {[]change{replacedBy(newer, time.Second)}, Open, service.FateSuperseded, ""},
		"rolled back": {[]change{replacedBy(Next{Action: service.Rollback}, time.Hour)}, Shut, service.FateRolledBack, "back: by alice"},
		"an older release deployed": {
			[]change{replacedBy(Next{Action: service.Deploy, Older: true}, time.Hour)}, Shut, service.FateRolledBack, "rolled 2 back",
		},
		"stopped within its watch": {[]change{replacedBy(Next{Action: service.Stop}, time.Second)}, Waiting, service.FateStopped, "is stopped"},
		"stopped after its watch":  {[]change{replacedBy(Next{Action: service.Stop}, time.Minute)}, Open, service.FateStopped, ""},

		"cut off during the watch":    {[]change{cutOff}, Waiting, service.FateLive, "reported by b"},
		"cut off before the decision": {[]change{hostB(func(h *Host) { h.Present, h.Number = false, 6 })}, Waiting, service.FateLive, "reported by b"},
		"cut off after the watch":     {[]change{hostB(func(h *Host) { h.Present = false })}, Open, service.FateLive, ""},
		"cut off, and removed":        {[]change{cutOff, removed}, Open, service.FateLive, ""},
		"cut off, and superseded":     {[]change{cutOff, replacedBy(newer, time.Minute)}, Waiting, service.FateSuperseded, "reported by b"},
		"cut off, and stopped": {
			[]change{cutOff, replacedBy(Next{Action: service.Stop}, time.Minute)}, Waiting, service.FateStopped, "reported by b",
		},
		"cut off, and restarted without": {[]change{cutOff, again(service.Restart, time.Minute)}, Waiting, service.FateLive, "reported by b"},
		"absent from the rollout":        {[]change{cutOff, func(_ *Gate, f *Facts) { f.Decisions[0].Hosts = []string{"a"} }}, Open, service.FateLive, ""},
		"cut off without a watch":        {[]change{cutOff, unwatched}, Open, service.FateLive, ""},

		"a first deployment fails":        {[]change{first, watchFails(false)}, Shut, service.FateFailed, "during its watch: b: it exited"},
		"failed, and superseded":          {[]change{watchFails(false), replacedBy(newer, time.Minute)}, Shut, service.FateFailed, "it exited"},
		"failed, and rolled back to":      {[]change{watchFails(false), again(service.Rollback, time.Hour)}, Shut, service.FateFailed, "it exited"},
		"failed, and a restart passes":    {[]change{watchFails(false), again(service.Restart, time.Hour)}, Open, service.FateLive, ""},
		"failed, and restarted unwatched": {[]change{watchFails(false), again(service.Restart, time.Hour), unwatched}, Shut, service.FateFailed, "it exited"},
		"its rollback is due":             {[]change{watchFails(true), removed}, Waiting, service.FateDeploying, "is deploying"},
		"its rollback never comes":        {[]change{watchFails(true), removed, at(time.Hour)}, Shut, service.FateFailed, "it exited"},
		"a later restart fails": {
			[]change{again(service.Restart, time.Hour), watchFails(true), again(service.Rollback, time.Hour)}, Open, service.FateLive, "",
		},
		"a restart within the watch fails": {
			[]change{again(service.Restart, time.Second), watchFails(true), again(service.Rollback, time.Minute)}, Shut, service.FateFailed, "it exited",
		},

		"a host has a lost decision": {[]change{hostB(func(h *Host) { h.Present, h.Number = false, 8 })}, Waiting, service.FateLive, "reported by b"},
		"replaced after a lost decision": {
			[]change{replacedBy(Next{Action: service.Deploy, Number: 9}, time.Hour)}, Waiting, service.FateSuperseded, "a restore",
		},
	} {
		g := passed()
		for _, change := range c.changes {
			change(g, g.Facts)
		}
		v := g.Decide()
		require.Equal(t, c.state, v.State, "%s: %s", name, v.Why)
		require.Equal(t, c.fate, g.Facts.Outcome().Fate, name)
		require.Contains(t, v.Why, c.why, name)
		require.Equal(t, c.state == Open, v.Why == "", name)
	}
}

func TestUndoneVersionFailsAtTheGateAlthoughANewerOneHasReplacedIt(t *testing.T) {
	g := passed()
	g.Facts.Next = &Next{Action: service.Deploy, Version: "3"}
	require.Equal(t, Open, g.Decide().State)
	g.Undone = true
	require.Equal(t, Shut, g.Decide().State)
	g.Facts.Undone = true
	require.Equal(t, service.FateRolledBack, g.Facts.Outcome().Fate)
	require.True(t, g.Facts.Outcome().Undone)

	g.Facts.Next, g.Facts.Rollout.State = nil, service.Running
	require.Equal(t, Waiting, g.Decide().State, "somebody deploys it again")
}

func TestGateIsOpenIfUnsetButStaysClosedIfItsEnvironmentWasDeleted(t *testing.T) {
	require.Equal(t, Verdict{State: Open}, (*Gate)(nil).Decide())
	v := (&Gate{After: "shop/staging", Version: "2"}).Decide()
	require.Equal(t, Waiting, v.State)
	require.Contains(t, v.Why, "the environment shop/staging, which has been deleted")
}

func TestPromotionIsOverdueAfterWaitingTenMinutesForAHost(t *testing.T) {
	for since, overdue := range map[time.Duration]bool{9 * time.Minute: false, 10 * time.Minute: true} {
		g := passed()
		g.Facts.Hosts[1].Present, g.Facts.Hosts[1].Watching, g.Facts.Now = false, true, decidedAt.Add(since)
		require.Equal(t, []string{"b"}, g.Decide().Silent)
		require.Equal(t, overdue, g.Decide().Overdue)
		require.False(t, g.Facts.Outcome().Settled, "its commit status must still be followed")
	}
}
