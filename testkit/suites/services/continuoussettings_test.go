//go:build e2e

// This file tests that each moment that the status offers restores, whatever the server's settings were.

package services

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/internal/runtimes"
)

// tuning is a PostgreSQL whose owner changes its flags, settings, rules, passwords and tablespaces.
type tuning struct {
	*drillTeam
	random   *rand.Rand
	flags    []string
	releases int
	changes  int    // makes names unique
	workMem  string // the present value, as SHOW prints it
	rules    int    // the number of rules for the role "retired"
}

func (s *tuning) deploy() {
	s.releases++
	service := strings.Replace(s.service, "args: [postgres", "args: [postgres"+strings.Join(s.flags, ""), 1)
	require.Equal(s.t, len(s.flags) == 0, service == s.service)
	version := fmt.Sprint(s.releases)
	s.run("release", "create", "shop", version, "--file", s.image,
		"--file", s.write("service.yaml", service+"backup: postgres\nhealth: {steady: 200ms}"))
	s.rollout("deploy", version, "--wait")
}

func (s *tuning) onServer(command string) {
	s.sql("postgres", fmt.Sprintf("COPY (SELECT) TO PROGRAM $$%s$$; SELECT pg_reload_conf()", command))
}

func (s *tuning) oneOf(choices ...string) string { return choices[s.random.IntN(len(choices))] }

// steps are the changes that an owner makes.
func (s *tuning) steps() []func() string {
	alter := func(setting string) string {
		s.sql("postgres", "ALTER SYSTEM SET "+setting+"; SELECT pg_reload_conf()")
		return setting
	}
	return []func() string{
		func() string {
			s.flags = append(s.flags, ", -c, "+s.oneOf("hot_standby=on", "max_connections=300",
				"recovery_min_apply_delay=1h", "shared_preload_libraries=citext", "track_commit_timestamp=on"))
			s.deploy()
			return "the flags" + strings.Join(s.flags, "")
		},
		func() string {
			s.workMem = fmt.Sprint(5+s.changes, "MB")
			return alter("work_mem = '" + s.workMem + "'")
		},
		func() string {
			return alter(s.oneOf("DateStyle = 'German'", "recovery_target_name = 'never'", "search_path = 'public'",
				"log_statement = 'all'", "restore_command = 'sleep 600'", "max_locks_per_transaction = 256"))
		},
		func() string {
			alter("shared_preload_libraries = 'citext,plpgsql'")
			s.run("env", "tasks", production, "--run", "@backup-base", "--wait")
			s.sql("postgres", "ALTER SYSTEM RESET shared_preload_libraries")
			return "a base backup with a setting that no server starts with"
		},
		func() string {
			s.onServer(`sed -i '/^local/s/trust/scram-sha-256/' pg_hba.conf`)
			return "a password on the socket"
		},
		func() string {
			s.rules++
			s.onServer(`sed -i '1i host all retired all reject' pg_hba.conf`)
			return "a rule"
		},
		func() string {
			s.sql("postgres", fmt.Sprintf("ALTER ROLE shop PASSWORD 'number-%d'", s.changes))
			return "a password"
		},
		func() string {
			s.sql("postgres", fmt.Sprintf("CREATE DATABASE d%d TEMPLATE template0 %s", s.changes,
				s.oneOf("ENCODING SQL_ASCII LOCALE 'C'",
					"ENCODING UTF8 LOCALE 'C' LOCALE_PROVIDER icu ICU_LOCALE 'de'")))
			return "a database with another locale"
		},
		func() string {
			s.onServer(fmt.Sprintf("mkdir -p spaces/t%d", s.changes))
			folder := fmt.Sprint(s.sql("postgres", "SHOW data_directory"), "/spaces/t", s.changes)
			s.sql("postgres", fmt.Sprintf(
				"CREATE TABLESPACE t%d LOCATION '%s'; ALTER TABLE orders SET TABLESPACE t%[1]d", s.changes, folder))
			return "a tablespace"
		},
	}
}

func TestEachOfferedMomentRestoresWhateverTheSettings(t *testing.T) {
	for i, major := range []string{"installed", "newest"} {
		t.Run(major, func(t *testing.T) {
			runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
				s := &tuning{drillTeam: newDrillTeam(t, rt, false), workMem: "4MB"}
				s.random = rand.New(rand.NewPCG(*momentSeed, uint64(i)))
				if major == "newest" {
					s.image = newestPostgres(t, rt)
					s.service = strings.Replace(s.service, "/var/lib/postgresql/data", "/var/lib/postgresql", 1)
				}
				s.deploy()
				s.sql("postgres", "CREATE TABLE orders (id bigint PRIMARY KEY); CREATE ROLE shop")
				s.snapshot("--init")
				s.setStaging()
				s.awaitLog()
				s.checkMoments(t)
			}, runtimes.Podman)
		})
	}
}

func (s *tuning) checkMoments(t *testing.T) {
	var past []pastState
	steps := s.steps()
	for _, i := range s.random.Perm(len(steps)) {
		s.changes++
		t.Log(steps[i]())
		at := s.sql("postgres", fmt.Sprintf(
			"INSERT INTO orders VALUES (%d); SET DateStyle = ISO; SELECT clock_timestamp()", s.changes))
		past = append(past, pastState{at, s.orders()})
	}
	s.snapshot()
	s.sql("postgres", "INSERT INTO orders VALUES (1000)")
	last := s.orders()
	s.awaitSafety()
	s.awaitLog()
	for _, i := range s.random.Perm(len(past))[:3] {
		s.run("env", "restore", "shop/staging", "--from", production, "--at", past[i].at, "--yes")
		require.Equal(t, past[i].orders+"\n", s.sh(`psql -Atc "`+listOrders+`" `+stagingURL), past[i].at)
	}

	const presentSQL = `SHOW work_mem; SELECT count(*) FROM pg_hba_file_rules WHERE user_name = '{retired}';
		SELECT rolpassword FROM pg_authid WHERE rolname = 'shop'`
	present := s.sql("postgres", presentSQL)
	require.Contains(t, present, fmt.Sprint(s.workMem, "\n", s.rules, "\nSCRAM"))
	s.loseDisk()
	require.Regexp(t, `the\s+end\s+of\s+the\s+stored\s+log`, s.run("env", "restore", production, "--dry-run"))
	t.Log(s.run("env", "restore", production, "--yes"))
	require.Equal(t, last, s.orders())
	require.Equal(t, present, s.sql("postgres", presentSQL), "a lost server gets the settings of its newest dump")
	s.awaitLog()

	wanted := past[s.random.IntN(len(past))]
	t.Log(s.run("env", "restore", production, "--at", wanted.at, "--yes", "--skip-backup"))
	require.Equal(t, wanted.orders, s.orders())
	require.Equal(t, present, s.sql("postgres", presentSQL), "a running server passes on its own")
	s.awaitLog()
	require.Contains(t, s.run("env", "backup", production, "--drill"), "the WAL was replayed to its end")
}
