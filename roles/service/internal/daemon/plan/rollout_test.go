// This file tests the rollout planner's decisions, without a database or a host.

package plan

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

var noon = time.Date(2030, time.March, 4, 12, 0, 0, 0, time.UTC)

const testGeneration, testEpoch = 2, 7

// planner is a rollout planner that modifies its environment in place, so that a test can follow one rollout through its steps.
type planner struct{ rolloutPlanner }

func (p *planner) step() {
	if !(admission{&p.rolloutPlanner}).begin() {
		p.advance()
	}
}

// newTestPlanner returns a planner whose clock reads noon. Its environment has three connected hosts, and a live rollout with the id "old".
func newTestPlanner() *planner {
	live := &record.Rollout{ID: "old", Instance: "old", Action: model.Deploy, State: model.Live, Number: 4, Selector: []string{"web"}}
	live.Revision = model.Revision{ID: "revision-1", Version: "v1"}
	p := &Planner{
		Environment: &record.Environment{
			Name: "shop/production", Live: live, LiveID: live.ID, Reports: map[string]wire.Report{}, Orders: map[string]record.Order{},
		},
		snapshot: record.Snapshot{Now: noon}, hosts: map[string]model.Host{},
		term: Term{
			Generation: testGeneration, Epoch: testEpoch, Feature: fsm.LatestFeature(),
			Since: noon.Add(-time.Hour), Unbroken: noon.Add(-time.Hour),
		},
	}
	stamp := wire.Stamp{Generation: testGeneration, Epoch: testEpoch, Seq: 1}
	for _, name := range []string{"web1", "web2", "web3"} {
		h := model.Host{Name: name, Labels: []string{"web"}, Present: true}
		p.hosts[name], p.snapshot.Hosts = h, append(p.snapshot.Hosts, h)
		p.Reports[name], p.Orders[name] = wire.Report{Stamp: stamp, Decision: live.ID, Number: live.Number, Serving: live.Instance}, record.Order{Stamp: stamp}
	}
	return &planner{rolloutPlanner{Planner: p}}
}

// request adds a waiting request for the version v2.
func (p *planner) request(id string, action model.Action) *record.Rollout {
	p.Waiting = append(p.Waiting, record.Rollout{
		ID: id, Instance: id, Action: action, State: model.Waiting, Selector: []string{"web"}, RequestedBy: "operator", RequestedAt: noon.Add(-time.Minute),
		Revision: model.Revision{ID: "revision-2", Version: "v2"},
	})
	return &p.Waiting[len(p.Waiting)-1]
}

// startIn creates a running rollout for all hosts, which has just entered the given phase.
func (p *planner) startIn(phase model.Phase) *record.Rollout {
	r := p.request("new", model.Deploy)
	r.State, p.Running, p.Waiting = model.Running, r, nil
	r.Progress = record.Progress{
		Phase: phase, Phases: []model.PhaseStart{{Phase: phase, At: noon}}, Since: noon, Generation: testGeneration, Epoch: testEpoch,
		Hosts: []string{"web1", "web2", "web3"},
	}
	return r
}

func (p *planner) changeReport(host string, change func(*wire.Report)) {
	report := p.Reports[host]
	change(&report)
	p.Reports[host] = report
}

// obey makes every host of rollout r report that it has completed its step for the current phase.
func (p *planner) obey(r *record.Rollout) {
	for i, host := range r.Progress.Hosts {
		p.changeReport(host, func(report *wire.Report) { report.Rollout, report.Step = r.ID, stepOf(r, i) })
	}
}

func (p *planner) disconnect(i int, since time.Duration) {
	h := &p.snapshot.Hosts[i]
	h.Present, h.LastSeen = false, new(noon.Add(-since))
	p.hosts[h.Name] = *h
}

func TestRolloutRunsThePhasesThatItsPolicyRequires(t *testing.T) {
	for name, c := range map[string]struct {
		policy model.Policy
		before []string
		want   []string // each phase, with the number of hosts that start the candidate
	}{
		"the default":     {want: []string{"stage 0", "prepare 0", "canary 1", "apply 3", "verify 3", "commit 3"}},
		"a migration":     {before: []string{"./migrate"}, want: []string{"stage 0", "prepare 0", "before 0", "canary 1", "apply 3", "verify 3", "commit 3"}},
		"batches of one":  {policy: model.Policy{Batch: "1"}, want: []string{"stage 0", "prepare 0", "canary 1", "apply 2", "apply 3", "verify 3", "commit 3"}},
		"too many canary": {policy: model.Policy{Canary: 9}, want: []string{"stage 0", "prepare 0", "canary 3", "verify 3", "commit 3"}},
		"a soak": {
			policy: model.Policy{Canary: 2, Soak: model.Duration(3 * time.Second)},
			want:   []string{"stage 0", "prepare 0", "canary 2", "soak 2", "soak 2", "soak 2", "apply 3", "verify 3", "commit 3"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			p := newTestPlanner()
			r := p.startIn(model.Stage)
			r.Policy, r.Revision.Service.Before = c.policy, c.before
			var phases []string
			for p.Running != nil && len(phases) < 20 {
				phases = append(phases, fmt.Sprint(r.Progress.Phase, " ", r.Progress.Applying))
				p.obey(r)
				p.snapshot.Now = p.now().Add(time.Second)
				p.step()
			}
			require.Equal(t, c.want, phases)
			require.Equal(t, "new", p.LiveID)
			require.EqualValues(t, 5, r.Number)
			require.Equal(t, "v1", p.receipt.PriorVersion)
		})
	}
}

func TestSingleHostRolloutAppliesAndVerifiesInOneOrderUnlessItSoaks(t *testing.T) {
	for name, c := range map[string]struct {
		change         func(*record.Rollout)
		orders, stored string
	}{
		"the default": {func(*record.Rollout) {}, "[prepared verified committed]", "[prepare canary verify commit]"},
		"a migration": {
			func(r *record.Rollout) { r.Revision.Service.Before = []string{"./migrate"} },
			"[prepared ready verified committed]", "[prepare before canary verify commit]",
		},
		"a soak": {
			func(r *record.Rollout) { r.Policy.Soak = model.Duration(time.Second) },
			"[prepared applied applied verified committed]", "[prepare canary soak verify commit]",
		},
		"changed files": {func(r *record.Rollout) { r.FilesDigest = "other" }, "[prepared verified]", "[prepare canary revert]"},
	} {
		t.Run(name, func(t *testing.T) {
			p := newTestPlanner()
			r := p.startIn(model.Stage)
			r.Progress.Hosts = []string{"web1"}
			c.change(r)
			var orders []model.Step
			for p.Running != nil && r.Progress.Phase != model.Revert && len(orders) < 20 {
				order, _ := orderPlanner{p.Planner}.wanted(p.hosts["web1"])
				orders = append(orders, order.Step)
				p.changeReport("web1", func(report *wire.Report) { report.Rollout, report.Step = r.ID, order.Step })
				p.snapshot.Now = p.now().Add(time.Second)
				p.step()
			}
			var stored []model.Phase
			for _, row := range p.changed {
				if row.State == model.Running {
					stored = append(stored, row.Progress.Phase)
				}
			}
			require.Equal(t, c.orders, fmt.Sprint(orders))
			require.Equal(t, c.stored, fmt.Sprint(stored))
		})
	}
}

func TestRolloutWaitsOrRevertsUnlessEveryHostHasCommitted(t *testing.T) {
	reports := func(change func(*wire.Report)) func(*planner) {
		return func(p *planner) { p.changeReport("web2", change) }
	}
	behind := reports(func(r *wire.Report) { r.Step = model.Verified })
	late := func(p *planner) { behind(p); p.snapshot.Now = noon.Add(stepTimeout + time.Second) }
	fails := reports(func(r *wire.Report) { r.Failure = "exit status 1" })
	for name, c := range map[string]struct {
		change    func(*planner)
		reason    string // the reason for the revert, or "" if the rollout waits
		blameless bool
	}{
		"a host has not committed":           {change: behind},
		"a report of an earlier epoch":       {change: reports(func(r *wire.Report) { r.Stamp.Epoch-- })},
		"a report about another rollout":     {change: reports(func(r *wire.Report) { r.Rollout = "other" })},
		"a host is briefly absent":           {change: func(p *planner) { behind(p); p.disconnect(1, time.Second) }},
		"a failover restarts the time limit": {change: func(p *planner) { late(p); p.Running.Progress.Epoch-- }},
		"the time limit":                     {late, "web2 did not finish the phase commit within 1m0s", true},
		"a host is lost":                     {func(p *planner) { p.disconnect(1, time.Minute) }, "web2 has been absent for 30s", true},
		"the candidate fails":                {fails, "web2: exit status 1", false},
		"the candidate is blamed first":      {func(p *planner) { p.disconnect(0, time.Minute); fails(p) }, "web2: exit status 1", false},
		"other files":                        {reports(func(r *wire.Report) { r.Files = "other" }), "web2: its files differ", false},
		"an abort":                           {func(p *planner) { p.Running.AbortedBy = "operator" }, "aborted by operator", false},
		"a restored database":                {func(p *planner) { p.term.Generation++ }, "the database was recovered", true},
	} {
		t.Run(name, func(t *testing.T) {
			p := newTestPlanner()
			r := p.startIn(model.Commit)
			p.obey(r)
			c.change(p)
			p.step()
			require.Equal(t, "old", p.LiveID)
			require.Equal(t, c.reason != "", r.Progress.Phase == model.Revert, r.Progress.Reason)
			require.Contains(t, r.Progress.Reason, c.reason)
			require.Equal(t, c.blameless, r.Progress.Blameless)
		})
	}
}

func TestRevertWaitsForHostsToConfirm(t *testing.T) {
	silent := func(p *planner) { p.changeReport("web2", func(r *wire.Report) { r.Stamp.Seq = 0 }) }
	migrating := func(p *planner) {
		p.Running.Progress.BeforeUntil = noon.Add(time.Minute)
		p.changeReport("web1", func(r *wire.Report) { r.Before = "new" })
	}
	for name, c := range map[string]struct {
		change func(*planner)
		want   model.State
	}{
		"every host has confirmed":        {func(*planner) {}, model.Reverted},
		"a host has not answered yet":     {silent, model.Running},
		"a host never answers":            {func(p *planner) { silent(p); p.snapshot.Now = noon.Add(time.Hour) }, model.Failed},
		"the silent host is lost":         {func(p *planner) { silent(p); p.disconnect(1, time.Minute) }, model.Failed},
		"before still runs":               {migrating, model.Running},
		"the lease of before has expired": {func(p *planner) { migrating(p); p.snapshot.Now = noon.Add(time.Minute) }, model.Reverted},
	} {
		t.Run(name, func(t *testing.T) {
			p := newTestPlanner()
			r := p.startIn(model.Revert)
			c.change(p)
			p.step()
			require.Equal(t, c.want, r.State)
			require.Equal(t, c.want != model.Running, p.receipt != nil, "a receipt is written at the end, and only then")
			require.Equal(t, "old", p.LiveID)
		})
	}
}

func TestRolloutStartsOnlyIfItsPreconditionsHold(t *testing.T) {
	busy := func(p *planner, _ *record.Rollout) { waiting := p.Waiting; p.startIn(model.Stage); p.Waiting = waiting }
	for name, c := range map[string]struct {
		change func(*planner, *record.Rollout)
		want   model.State
	}{
		"nothing is in the way":       {func(*planner, *record.Rollout) {}, model.Running},
		"another rollout runs":        {busy, model.Waiting},
		"maintenance":                 {func(p *planner, _ *record.Rollout) { p.term.Gated = true }, model.Waiting},
		"a newer request":             {func(p *planner, _ *record.Rollout) { p.request("newer", model.Deploy) }, model.Superseded},
		"aborted while it waited":     {func(_ *planner, r *record.Rollout) { r.AbortedBy = "operator" }, model.Aborted},
		"a deleted environment":       {func(p *planner, _ *record.Rollout) { p.Deleted = true }, model.Refused},
		"a host is absent":            {func(p *planner, _ *record.Rollout) { p.disconnect(2, time.Minute) }, model.Refused},
		"the policy allows that":      {func(p *planner, r *record.Rollout) { p.disconnect(2, time.Minute); r.Policy.Absent = 1 }, model.Running},
		"the host may be moving":      {func(p *planner, r *record.Rollout) { p.disconnect(2, time.Second); r.RequestedAt = noon }, model.Waiting},
		"a promotion waits for hosts": {func(p *planner, r *record.Rollout) { p.disconnect(2, time.Minute); r.RequestedBy = record.ByFollow }, model.Waiting},
		"a rollback needs no hosts":   {func(p *planner, r *record.Rollout) { p.disconnect(2, time.Minute); r.Action = model.Rollback }, model.Live},
		"an outdated restart":         {func(_ *planner, r *record.Rollout) { r.Action = model.Restart }, model.Refused},
	} {
		t.Run(name, func(t *testing.T) {
			p := newTestPlanner()
			c.change(p, p.request("request", model.Deploy))
			p.step()
			require.Equal(t, c.want, p.Waiting[0].State, p.Waiting[0].Progress.Reason)
		})
	}
}
