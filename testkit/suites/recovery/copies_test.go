//go:build e2e

// This file tests copies of a data directory: one that is restored, and one that runs beside its original.

package recovery

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
)

func (s *site) copyDir(from, to string) {
	require.NoError(s.t, os.RemoveAll(to))
	out, err := exec.Command("cp", "-a", from, to).CombinedOutput()
	require.NoError(s.t, err, string(out))
}

// restartWitnessed restarts a dead node, and waits until its peers and PostgreSQL have recorded the new boot count.
func (s *site) restartWitnessed(n *fleet.Node, boots int) {
	require.NoError(s.t, n.Resume(s.ctx()))
	s.awaitBoots(n, boots)
	s.awaitVoters(3)
}

func (s *site) awaitBoots(n *fleet.Node, boots int) {
	s.await("the boot count in PostgreSQL", func() bool {
		return s.number("SELECT count(*) FROM coordination.node_progress WHERE node = $1 AND boots = $2", n.ID.String(), boots) == 1
	})
}

func TestNodeWithARestoredDataDirectoryDoesNotVote(t *testing.T) {
	s := start(t)
	a, b, c := s.Nodes()[0], s.Nodes()[1], s.Nodes()[2]
	backup := filepath.Join(t.TempDir(), "backup")
	s.awaitBoots(c, 1)
	s.kill(c)
	s.copyDir(c.DataDir(), backup)
	s.restartWitnessed(c, 2)
	s.kill(c)

	s.copyDir(backup, c.DataDir())
	c.Proxy().Cut()
	require.Regexp(t, `(?s)restored from a backup.*node \w+ has seen boot count 2.*FY-STORE-009`, s.exits(c))
	require.NoError(t, s.Partition(c.Name, false))
	require.Contains(t, s.exits(c), "FY-STORE-009", "it remembers, although it reaches no witness")

	// Node c runs from an old copy of its data directory, and its vote would now complete a quorum with
	// node a. Node a restarts here, so only PostgreSQL still knows that c is outdated.
	s.kill(a, b)
	require.NoError(t, s.Heal(c.Name))
	c.Proxy().Heal()
	require.NoError(t, a.Resume(s.ctx()))
	epoch := s.number("SELECT max(epoch) FROM coordination.fence")
	s.copyDir(backup, c.DataDir())
	require.Contains(t, s.exits(c), "PostgreSQL has seen boot count 2")
	require.Equal(t, epoch, s.number("SELECT max(epoch) FROM coordination.fence"))

	require.NoError(t, b.Resume(s.ctx()))
	s.workOn(c)
	s.await("a quorum", func() bool { _, code := s.try("cluster remove $NODE --force --dry-run"); return code == 0 })
	s.replaceSteps(1, 1)
	s.rejoin(c)
	s.awaitVoters(3)
}

func TestCloneOfARunningNodeIsRefused(t *testing.T) {
	s := start(t)
	c := s.Nodes()[2]
	s.awaitBoots(c, 1)
	before := s.awaitVoters(3)
	dir, err := os.MkdirTemp(s.Dir(), "copy")
	require.NoError(t, err)
	s.copyDir(c.DataDir(), dir)
	s.workOn(c)
	line := "daemon --config $CONFIG --data-dir " + dir
	for flag, network := range map[string]string{"cluster": "udp", "agents": "udp", "http": "tcp"} {
		addr, err := fleet.FreeAddress(network)
		require.NoError(t, err)
		line += " --" + flag + "-listen " + addr.String()
	}
	out, code := s.try(line)
	require.NotZero(t, code, out)
	require.Contains(t, out, "copy of a node that still runs")
	require.Contains(t, out, "FY-RAFT-009")

	require.Equal(t, "running", c.State())
	after := s.awaitVoters(3)
	for i, m := range before.Members {
		require.Equal(t, m.Incarnation, after.Members[i].Incarnation)
	}
	s.kill(c)
	s.restartWitnessed(c, 2) // The original node must still be able to restart after its clone was refused.
}
