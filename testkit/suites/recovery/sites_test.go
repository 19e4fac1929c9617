//go:build e2e

// This file tests recovering a second cluster from a dump, recovering twice from the same dump, an unmounted share, and a partitioned node.

package recovery

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/testkit/fleet"
)

func (s *site) tool(name string, args ...string) {
	cmd, err := s.Postgres().Tool(s.ctx(), name, args...)
	require.NoError(s.t, err)
	out, err := cmd.CombinedOutput()
	require.NoError(s.t, err, string(out))
}

// drillNode writes the configuration of a node for a recovery drill, and points $CONFIG at it. The
// node has only a certificate of the cluster, the database "drill" and the given artifact store.
func (s *site) drillNode(n *fleet.Node, cas string) {
	dir, err := os.MkdirTemp(s.Dir(), "drill")
	require.NoError(s.t, err)
	listen, err := fleet.FreeAddress("udp")
	require.NoError(s.t, err)
	tls := filepath.Join(home(n), "tls")
	for _, user := range []string{"owner", "app"} {
		require.NoError(s.t, os.WriteFile(filepath.Join(dir, user), []byte(s.Postgres().DSN("forgeyard_"+user, "drill")), 0o600))
	}
	s.vars["CONFIG"] = filepath.Join(dir, "forgeyard.ron")
	require.NoError(s.t, os.WriteFile(s.vars["CONFIG"], fmt.Appendf(nil, `(data_dir: %q, cas: (url: %q), postgres: (owner: File(%q), app: File(%q)),
		cluster: (mode: Distributed, node_id: "drill", listen: %q, advertise: %[5]q, tls: (cert: File(%q), key: File(%q), ca: File(%q))))`,
		dir, "file://"+cas, filepath.Join(dir, "owner"), filepath.Join(dir, "app"), listen.String(),
		filepath.Join(tls, n.Name+".crt"), filepath.Join(tls, n.Name+".key"), filepath.Join(tls, "ca.crt")), 0o600))
}

func TestSeveralClustersCanBeRecoveredFromOneDump(t *testing.T) {
	s := start(t)
	a := s.Nodes()[0]
	cas, dump := filepath.Join(s.Dir(), "cas"), filepath.Join(s.Dir(), "dump")
	s.works("0")
	s.tool("pg_dump", "-Fc", "-f", dump, "forgeyard")

	t.Log("a drill beside the living site")
	s.tool("createdb", "-O", "forgeyard_owner", "drill")
	s.tool("pg_restore", "-d", "drill", dump)
	s.drillNode(a, cas)
	s.refused("FY-RECOVER-008", "cluster recover quorum --from-database --config $CONFIG --confirm $CLUSTER_ID")
	s.copyDir(cas, cas+".copy")
	s.drillNode(a, cas+".copy")
	require.Contains(t, s.follow("Rehearse a recovery"), "in generation 2")
	s.run("gc run")

	t.Log("database and Raft are lost twice")
	s.workOn(a)
	s.kill(s.Nodes()[1:]...)
	for _, generation := range []int{2, 3} {
		s.kill(a)
		s.destroy(a)
		s.tool("pg_restore", "--clean", "--single-transaction", "-d", "forgeyard", dump)
		require.Contains(t, s.follow("Recover from PostgreSQL alone"), fmt.Sprint("in generation ", generation))
		require.NoError(t, a.Resume(s.ctx()))
		s.awaitVoters(1)
		require.NotEmpty(t, s.submit())
		require.NoError(t, s.WaitTerminal(s.ctx()))
		require.Zero(t, s.number("SELECT count(*) FROM forge.jobs WHERE state <> 'succeeded'"))
		s.run("gc run")

		version := fmt.Sprint(generation)
		s.createRelease(version)
		overwrite := ""
		// The channel's pointer file in the bucket names a promotion from generation 2. The database dump does not contain that promotion.
		if generation == 3 {
			s.await("the finding", func() bool { return strings.Contains(s.run("cluster status"), "disagrees with its pointer") })
			overwrite = " --overwrite-pointer " + s.bucket.Pointer("app/stable").Promotion
		}
		s.run("release promote app " + version + " --to stable" + overwrite)
		s.await("the pointer moves", func() bool { return s.bucket.Pointer("app/stable").Version == version })
	}
}

func TestFaultsOfASingleNodeAreDiagnosedAndRepaired(t *testing.T) {
	s := start(t)
	a, c := s.Nodes()[0], s.Nodes()[2]
	healthy := func() {
		_, err := a.WaitStatus(s.ctx(), "HEALTHY", func(c health.ClusterStatus) bool { return c.Headline == health.Healthy })
		require.NoError(t, err)
	}
	fails := func(line, want string) {
		t.Helper()
		s.await(line+" says "+want, func() bool {
			out, code := s.try(line)
			return code == 4 && strings.Contains(strings.Join(strings.Fields(out), " "), want)
		})
	}
	const local = "cluster doctor --local --config $CONFIG"
	s.workOn(c)
	healthy()
	s.run(local)

	t.Log("it is cut off, and the first endpoint")
	require.NoError(t, s.Partition(c.Name, false))
	fails(local, "FY-CHECK-038")
	s.await("a quorum of the others", func() bool { _, code := s.try("cluster status"); return code == 0 })
	for _, command := range []string{"cluster status", "deploy status"} {
		out := s.run(command + " --endpoint " + c.Endpoint() + " --endpoint " + a.Endpoint())
		require.Contains(t, out, "other view: node-c is cut off from the quorum that node-a sees")
	}
	require.NoError(t, s.Heal(c.Name))

	t.Log("it is dead")
	s.kill(c)
	fails(local, "FY-CHECK-037")

	t.Log("it starts on an empty mount point")
	cas := filepath.Join(s.Dir(), "cas")
	require.NoError(t, os.Rename(cas, cas+".share"))
	require.NoError(t, os.Mkdir(cas, 0o700))
	require.NoError(t, c.Resume(s.ctx()))
	s.awaitVoters(3)
	fails("cluster doctor", "this cluster has used a store before; is it mounted?")
	require.Contains(t, s.run("cluster status"), "DEGRADED")
	require.NoError(t, os.Remove(cas), "nothing was written to the mount point")
	require.NoError(t, os.Rename(cas+".share", cas))
	healthy()

	t.Log("the store is lost for good")
	require.NoError(t, os.RemoveAll(cas))
	require.Contains(t, s.follow("Replace or take over the artifact store"), "Is it mounted?")
	healthy()
	s.works("0")
}
