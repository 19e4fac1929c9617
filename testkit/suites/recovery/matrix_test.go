//go:build e2e

// This file destroys Raft's data, PostgreSQL and the artifact store in turn, while all three coordinators have work.

package recovery

import (
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/fsm"
	deploymodel "github.com/forgeyard/forgeyard/roles/deploy/model"
	"github.com/forgeyard/forgeyard/roles/release/model"
)

// quiet is long enough for every coordinator to poll for work at least once.
const quiet = 2 * time.Second

// coordinated returns how much work the scheduler, the release coordinator and the deployment coordinator have each started.
func (s *site) coordinated() [3]int64 {
	return [3]int64{s.number("SELECT count(*) FROM forge.leases"), s.held.Load(), s.number("SELECT count(*) FROM forge.deployments")}
}

func TestLosingOneComponentStopsOnlyTheWorkThatNeedsIt(t *testing.T) {
	s := start(t)
	a, b, c := s.Nodes()[0], s.Nodes()[1], s.Nodes()[2]
	s.works("0")
	phase := func(name string, lose func(t *testing.T)) {
		require.True(t, t.Run(name, func(t *testing.T) {
			s.t = t
			s.createRelease(name)
			lose(t)
			s.awaitVoters(3)
			s.works(name + ".1")
		}))
	}
	defer func() { s.t = t }()

	phase("raft", func(t *testing.T) {
		s.kill(b, c)
		_, err := a.WaitStatus(s.ctx(), "the loss of the quorum", func(c health.ClusterStatus) bool { return c.Headline == health.NoQuorum })
		require.NoError(t, err)
		s.hold.Store(true) // Make the bucket refuse updates of the channel's pointer, so that every attempt to update it is counted.
		before := s.coordinated()
		require.NotEmpty(t, s.submit(), "runs are still accepted")
		promotion, deployment := s.promote("raft"), s.deploy("raft")
		<-time.After(quiet)
		require.Equal(t, before, s.coordinated())
		require.Contains(t, s.run("release history app/stable"), "0", "business data stays readable")

		s.hold.Store(false)
		require.NoError(t, b.Resume(s.ctx()))
		require.NoError(t, c.Resume(s.ctx()))
		require.Equal(t, model.Published, s.promotion(promotion).State)
		s.deployment(deployment)
	})

	phase("postgresql", func(t *testing.T) {
		leader := s.awaitVoters(3).Leader
		before, pointer := s.coordinated(), s.bucket.Pointer("app/stable")
		require.NoError(t, s.KillPostgres(s.ctx()))
		require.Empty(t, s.submit()+s.promote("postgresql")+s.deploy("postgresql"))
		status, err := a.WaitStatus(s.ctx(), "the end of the roles", func(c health.ClusterStatus) bool { return c.Roles.Active == 0 })
		require.NoError(t, err)
		require.Equal(t, leader.Node, status.Leader.Node)
		require.NotEqual(t, health.NoQuorum, status.Headline)
		require.NoError(t, s.StartPostgres(s.ctx()))
		s.awaitVoters(3)
		require.Equal(t, before, s.coordinated())
		require.Equal(t, pointer, s.bucket.Pointer("app/stable"))
	})

	phase("cas", func(t *testing.T) {
		before, pointer := s.awaitVoters(3), s.bucket.Pointer("app/stable")
		cas := filepath.Join(s.Dir(), "cas")
		require.NoError(t, os.Rename(cas, cas+".lost"))
		promotion := s.promote("cas")
		if id := s.deploy("cas"); id != "" {
			require.NotEqual(t, deploymodel.Live, s.deployment(id).State)
		}
		leases := s.number("SELECT count(*) FROM forge.leases")
		require.NotEmpty(t, s.submit())
		require.NoError(t, s.WaitLeases(s.ctx(), int(leases)+1), "jobs are still scheduled")
		<-time.After(quiet)
		var p model.Promotion
		require.NoError(t, a.Call(s.ctx(), http.MethodGet, "/v1/promotions/"+promotion, nil, &p))
		require.False(t, p.State.Final(), "the promotion waits, but is %s", p.State)
		require.Equal(t, pointer, s.bucket.Pointer("app/stable"))
		require.Equal(t, roleEpochs(before), roleEpochs(s.awaitVoters(3)), "no role has moved")

		require.NoError(t, os.Rename(cas+".lost", cas))
		require.Equal(t, model.Published, s.promotion(promotion).State)
	})
}

// roleEpochs returns the epoch of each role. It ignores the cluster-wide epoch counter, which a deployment's maintenance also raises.
func roleEpochs(c health.ClusterStatus) map[fsm.Role]fsm.Epoch {
	epochs := map[fsm.Role]fsm.Epoch{}
	for _, row := range c.RoleRows {
		epochs[row.Role] = row.Epoch
	}
	return epochs
}
