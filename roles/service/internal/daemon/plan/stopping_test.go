// This file tests that a stopping host gets no new work.

package plan

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func (p *planner) beginStop(i int) {
	h := &p.snapshot.Hosts[i]
	h.Stopping = true
	p.hosts[h.Name] = *h
}

func TestRolloutSkipsAStoppingHostOnlyIfItsPolicyAllowsAbsentHosts(t *testing.T) {
	for name, c := range map[string]struct {
		phase, wantPhase model.Phase
		host, allowed    int
		wantFirst        string
	}{
		"the next host migrates":          {phase: model.Prepare, allowed: 1, wantPhase: model.Before, wantFirst: "web2"},
		"none may be absent":              {phase: model.Prepare, wantPhase: model.Revert, wantFirst: "web1"},
		"the migration would be in vain":  {phase: model.Prepare, host: 2, wantPhase: model.Revert, wantFirst: "web1"},
		"the migration has already begun": {phase: model.Before, allowed: 1, wantPhase: model.Before, wantFirst: "web1"},
	} {
		p := newTestPlanner()
		r := p.startIn(model.Prepare)
		p.obey(r)
		r.Progress.Phase, r.Policy.Absent, r.Revision.Service.Before = c.phase, c.allowed, []string{"./migrate"}
		p.beginStop(c.host)
		p.step()
		p.step()
		require.Equal(t, c.wantPhase, r.Progress.Phase, name)
		require.Equal(t, c.wantFirst, r.Progress.Hosts[0], name)
		require.Equal(t, c.wantPhase == model.Revert, r.Progress.Blameless, name)
	}
}

func TestPlannerReassignsQueuedCommandsOfAStoppingHost(t *testing.T) {
	for _, isExec := range []bool{false, true} {
		p := newTaskPlanner(noon.Add(time.Hour))
		c := p.addStart(model.CommandWaiting)
		c.Host, c.RequestedAt, c.OfferedAt = "web1", noon, new(noon)
		if isExec {
			c.Task = ""
		}
		p.beginStop(0)
		p.beginStop(1)
		p.CommandChanges()
		require.Equal(t, "web3", c.Host)
	}
}

func TestMoveRefusesHostsThatAreShuttingDown(t *testing.T) {
	for i, want := range []string{"web1 is stopping", "web2 is stopping"} {
		p := newTestPlanner()
		p.Home.Host = "web1"
		p.beginStop(i)
		require.Contains(t, p.snapshot.RestoreObstacle(p.Environment, record.Restore{Action: model.Move, To: "web2"}, []string{"web"}, nil), want)
	}
}
