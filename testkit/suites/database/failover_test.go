//go:build e2e

// This file tests failover, restore and move of the database, under load.

package database

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/postgres"
)

func TestDaemonsAcceptALosslessFailoverAndRefuseTheOldPrimary(t *testing.T) {
	s := start(t, fleet.Options{Dir: newDir(t)})
	stop := s.load()
	s.awaitLease()
	_, before, err := s.RoleOwner(t.Context(), fsm.SchedulerLeader, 0)
	require.NoError(t, err)

	oldDir, err := s.FailoverPostgres(t.Context(), false)
	require.NoError(t, err)
	t.Logf("promotion to first new lease: %s", s.awaitLease())
	require.Greater(t, s.count("SELECT max(epoch) FROM forge.leases"), int(before))
	require.Equal(t, 1, s.count("SELECT count(*) FROM coordination.audit WHERE action = 'cluster.database_failover'"))
	require.Equal(t, 1, s.count("SELECT count(*) FROM forge.outbox WHERE kind = 'database.failover'"))

	// The old primary comes back, and the daemons are pointed at it by mistake.
	old, err := postgres.Start(t.Context(), postgres.Options{Dir: oldDir, Extra: []string{"synchronous_standby_names="}})
	require.NoError(t, err)
	defer old.Stop(context.Background())
	current := s.Postgres()
	s.UsePostgres(old, oldDir)
	leases := s.leases()
	s.awaitRefusal("FY-DB-030")
	require.Equal(t, leases, s.leases())
	s.UsePostgres(current, current.Host())
	s.awaitLease()

	acknowledged := stop()
	v := s.settle()
	require.Empty(t, v.Problems())
	require.Equal(t, v.Submitted, v.Starts, "nothing ran twice")
	require.Equal(t, len(acknowledged), s.count("SELECT count(*) FROM forge.runs WHERE id = ANY ($1)", acknowledged))
}

func (s *site) tool(srv *postgres.Server, name string, args ...string) {
	cmd, err := srv.Tool(s.t.Context(), name, args...)
	require.NoError(s.t, err)
	// Restoring the database can deadlock with the daemons' sessions, and PostgreSQL aborts whichever side detects
	// that first. Give the restore a long deadlock_timeout, so that a daemon's transaction is aborted instead.
	cmd.Env = append(cmd.Environ(), "PGOPTIONS=-c deadlock_timeout=1min")
	out, err := cmd.CombinedOutput()
	require.NoError(s.t, err, string(out))
}

const businessRows = `SELECT hashtext(concat((SELECT string_agg(r::text, '' ORDER BY id) FROM forge.runs r),
	(SELECT string_agg(j::text, '' ORDER BY id) FROM forge.jobs j), (SELECT string_agg(l::text, '' ORDER BY id) FROM forge.leases l)))`

func TestOneCommandRecoversFromLostCommitsOrAReplacedDatabase(t *testing.T) {
	s := start(t, fleet.Options{Dir: newDir(t)})
	stop := s.load()
	s.awaitLease()
	out, exit := s.cli("cluster", "recover", "database", "--confirm", s.Cluster().String())
	require.Equal(t, 5, exit, out)
	require.Contains(t, out, "FY-DB-032")

	t.Log("a standby that lacks the last commits")
	_, err := s.FailoverPostgres(t.Context(), true)
	require.NoError(t, err)
	rows := s.count(businessRows)
	s.awaitRefusal("FY-DB-030")
	out, exit = s.cli("cluster", "recover", "database")
	require.Equal(t, 5, exit, "no terminal, no confirmation")
	require.Contains(t, out, "of acknowledged commits")
	require.Contains(t, out, "generation 1 -> 2")
	out, exit = s.cli("cluster", "recover", "database", "--confirm", "another")
	require.Equal(t, 5, exit, out)
	require.Equal(t, rows, s.count(businessRows), "nothing acted on the refused server")
	s.recover()

	t.Log("an older dump, restored under open sessions")
	dump := filepath.Join(s.Dir(), "dump")
	s.tool(s.Postgres(), "pg_dump", "-Fc", "-f", dump, "forgeyard")
	for range 15 {
		s.awaitLease()
	}
	s.tool(s.Postgres(), "pg_restore", "--clean", "--single-transaction", "-d", "forgeyard", dump)
	leases := s.leases()
	s.awaitRefusal("FY-DB-030")
	require.Equal(t, leases, s.leases())
	s.recover()

	t.Log("a dump in a new server")
	dir := filepath.Join(s.Dir(), "moved")
	moved, err := postgres.Start(t.Context(), postgres.Options{Dir: dir})
	require.NoError(t, err)
	require.NoError(t, moved.Bootstrap(t.Context(), "forgeyard"))
	require.NoError(t, os.Remove(dump))
	s.tool(s.Postgres(), "pg_dump", "-Fc", "-f", dump, "forgeyard")
	require.NoError(t, s.StopPostgres(t.Context()))
	s.tool(moved, "pg_restore", "-d", "forgeyard", dump)
	s.UsePostgres(moved, dir)
	s.awaitRefusal("FY-DB-007")
	s.recover()

	stop()
	// Submit a new run, because the background load's last run may be newer than the dump and therefore lost.
	// Retry, because the other daemons accept the new PostgreSQL server slightly later than the leader.
	var id string
	require.Eventually(t, func() bool {
		run, err := s.Submit(t.Context(), 0, fleet.ShellRun("moved", 1, "true"))
		id = run.ID
		return err == nil
	}, patience, 100*time.Millisecond)
	v := s.settle()
	require.Zero(t, v.Overlaps+v.EpochsFall)
	out, exit = s.cli("events", "--run", id)
	require.Zero(t, exit, out)
	require.Contains(t, out, "job.succeeded")
	// Wait for the audit record. The daemon wrote it to a local file while it was still refusing to use the database, and copies it over later.
	require.Eventually(t, func() bool {
		out, _ := s.cli("audit", "list", "--action", "recover_database")
		return strings.Contains(out, "generation 3 -> 4")
	}, patience, 200*time.Millisecond)
}

func TestFleetResumesAfterALossyFailoverIfConfiguredToContinue(t *testing.T) {
	s := start(t, fleet.Options{Dir: newDir(t), Nodes: 1, Env: []string{"FORGEYARD_POSTGRES_ON_LOSS=Continue"}})
	s.load()
	_, err := s.FailoverPostgres(t.Context(), true)
	require.NoError(t, err)
	s.awaitLease()
	require.Equal(t, 2, s.count("SELECT max(generation) FROM forge.leases"))
}
