//go:build e2e

// This file destroys voters, and recovers the cluster from a survivor, from a snapshot and from PostgreSQL alone.

package recovery

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	deploymodel "github.com/forgeyard/forgeyard/roles/deploy/model"
	"github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/testkit/fleet"
)

// killInFlight kills every daemon in the middle of a promotion and a deployment, and returns their ids.
func (s *site) killInFlight(version string) (promotion, deployment string) {
	s.createRelease(version)
	s.hold.Store(true)
	held := s.held.Load()
	promotion = s.promote(version)
	s.await("the promotion reaches the bucket", func() bool { return s.held.Load() > held })

	// Block the coordinator at the point where it would record that all participants have prepared.
	c := s.connect()
	_, err := c.Exec(s.ctx(), `
		CREATE FUNCTION public.hold() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_advisory_xact_lock(7); RETURN NEW; END';
		CREATE TRIGGER hold BEFORE UPDATE ON forge.deployments FOR EACH ROW WHEN (NEW.phase = 'commit') EXECUTE FUNCTION public.hold();
		SELECT pg_advisory_lock(7)`)
	require.NoError(s.t, err)
	deployment = s.deploy(version)
	const waiting = "FROM pg_locks WHERE locktype = 'advisory' AND objid = 7 AND NOT granted"
	s.await("the deployment is about to commit", func() bool { return s.number("SELECT count(*) "+waiting) > 0 })
	s.kill(s.Nodes()...)
	_, err = c.Exec(s.ctx(), "SELECT pg_terminate_backend(pid, 5000) "+waiting+"; SELECT pg_advisory_unlock(7); DROP FUNCTION public.hold CASCADE")
	require.NoError(s.t, err)
	s.hold.Store(false)
	return promotion, deployment
}

// destroy moves the nodes' data directories away.
func (s *site) destroy(nodes ...*fleet.Node) {
	for _, n := range nodes {
		require.NoError(s.t, os.RemoveAll(n.DataDir()+".lost"))
		require.NoError(s.t, os.Rename(n.DataDir(), n.DataDir()+".lost"))
	}
}

func TestQuorumIsRecoveredAfterLosingVoters(t *testing.T) {
	s := start(t)
	a, b, c := s.Nodes()[0], s.Nodes()[1], s.Nodes()[2]
	s.works("0")
	for i, loss := range []struct {
		heading   string
		destroyed []*fleet.Node
	}{
		{"Recover from a survivor", []*fleet.Node{b, c}},
		{"Recover from a Raft export", s.Nodes()},
		{"Recover from PostgreSQL alone", s.Nodes()},
	} {
		version := string(rune('1' + i))
		s.workOn(a)
		require.NoError(t, os.RemoveAll(s.vars["EXPORT"]))
		s.vars["SHA256"] = regexp.MustCompile(`[0-9a-f]{64}`).FindString(s.follow("Export Raft's state"))
		epoch := s.awaitVoters(3).Epoch
		promotion, deployment := s.killInFlight(version)
		s.destroy(loss.destroyed...)

		before := s.business()
		notes := s.follow(loss.heading)
		require.Equal(t, before, s.business())
		require.NoError(t, a.Resume(s.ctx()))
		s.awaitVoters(1)
		// A recovery from PostgreSQL alone loses the feature version, which is stored only in Raft.
		if strings.Contains(notes, "forgeyard cluster activate") {
			require.Contains(t, strings.Join(strings.Fields(notes), " "), "becomes 12")
			s.await("the SourceCoordinator raises its fence", func() bool { return s.number("SELECT min(generation) FROM coordination.fence") == int64(i+2) })
		}
		require.Greater(t, s.number("SELECT min(epoch) FROM coordination.fence"), int64(epoch))
		require.EqualValues(t, i+2, s.number("SELECT min(generation) FROM coordination.fence"))
		require.Equal(t, model.Published, s.promotion(promotion).State)
		require.Equal(t, promotion, s.bucket.Pointer("app/stable").Promotion)
		require.Contains(t, []deploymodel.State{deploymodel.Reverted, deploymodel.Failed}, s.deployment(deployment).State, "its commit was never recorded")
		s.await("the audit record", func() bool {
			return s.number("SELECT count(*) FROM coordination.audit WHERE action = 'cluster.recover_quorum' AND outcome = 'accepted'") == int64(i+1)
		})

		for _, old := range []*fleet.Node{b, c} {
			require.NoError(t, os.Rename(old.DataDir()+".lost", old.DataDir()))
			require.Regexp(t, "FY-STORE-010|FY-JOIN-003", s.exits(old))
			s.rejoin(old)
		}
		s.awaitVoters(3)
		s.works(version + ".1")
	}
	kept, err := filepath.Glob(filepath.Join(b.DataDir(), "set-aside-*", "raft", "raft.db"))
	require.NoError(t, err)
	require.Len(t, kept, 3, "a reset deletes nothing")
}

func TestRefusedRecoveryChangesNothing(t *testing.T) {
	s := start(t)
	a, b, c := s.Nodes()[0], s.Nodes()[1], s.Nodes()[2]
	s.vars["SHA256"] = regexp.MustCompile(`[0-9a-f]{64}`).FindString(s.follow("Export Raft's state"))
	s.refused("file exists", "cluster snapshot export $EXPORT")
	const recoverIt = "cluster recover quorum --config $CONFIG --confirm $CLUSTER_ID"
	s.workOn(c)
	s.refused("FY-RECOVER-006", recoverIt)
	s.refused("FY-RECOVER-006", "node reset --config $CONFIG --confirm $NODE")

	s.kill(c)
	files := func() string {
		return s.checksum(filepath.Join(c.DataDir(), "raft"), filepath.Join(c.DataDir(), "identity"))
	}
	before := files()
	require.Contains(t, s.refused("FY-RECOVER-001", recoverIt), "running with a quorum")
	require.NoError(t, s.Partition(c.Name, false))
	require.Contains(t, s.refused("FY-RECOVER-001", recoverIt), "is writing to PostgreSQL")

	s.kill(a, b)
	s.refused("FY-RECOVER-002", "cluster recover quorum --config $CONFIG --confirm "+cluster.NewClusterID().String())
	s.refused("FY-RECOVER-002", "node reset --config $CONFIG --confirm node-a")
	s.refused("--confirm", "node reset --config $CONFIG")
	s.refused("FY-RECOVER-003", recoverIt+" --snapshot $EXPORT --sha256 00")
	content, err := os.ReadFile(s.vars["EXPORT"])
	require.NoError(t, err)
	content[len(content)/2] ^= 1
	require.NoError(t, os.WriteFile(s.vars["EXPORT"], content, 0o600))
	require.Contains(t, s.refused("FY-RECOVER-003", recoverIt+" --snapshot $EXPORT --sha256 $SHA256"), "damaged")
	require.Contains(t, s.run("cluster snapshot export $EXPORT.offline --config $CONFIG"), s.vars["CLUSTER_ID"])
	require.Equal(t, before, files())
	require.EqualValues(t, 1, s.number("SELECT generation FROM coordination.cluster"))

	require.NoError(t, s.Heal(c.Name))
	for _, n := range s.Nodes() {
		require.NoError(t, n.Resume(s.ctx()))
	}
	s.awaitVoters(3)
	s.await("the refusals in the audit log", func() bool {
		return s.number("SELECT count(*) FROM coordination.audit WHERE action = 'cluster.recover_quorum' AND outcome = 'refused'") == 5
	})
}
