//go:build e2e

// This file tests postgres.app through a stock PgBouncer.

package database

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/postgres"
)

// pgbouncer starts a PgBouncer in front of the server whose socket will be in the given directory, and returns its DSN.
func pgbouncer(t *testing.T, server, mode string) (dsn string, cmd *exec.Cmd) {
	dir := newDir(t)
	require.NoError(t, os.Chmod(dir, 0o777)) // Let PgBouncer create its socket there.
	ini := fmt.Sprintf("[databases]\nforgeyard = host=%s\n[pgbouncer]\nunix_socket_dir=%s\nauth_type=trust\nauth_file=%[2]s/users\npool_mode=%s\nserver_login_retry=1\n", server, dir, mode)
	if mode == "transaction" {
		ini += "default_pool_size=3\n" // Use fewer server connections than there are clients, so that clients really share backends.
	}
	require.NoError(t, os.WriteFile(filepath.Join(dir, "pgbouncer.ini"), []byte(ini), 0o644))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "users"), []byte(`"forgeyard_app" ""`+"\n"), 0o644))
	program, err := exec.LookPath("pgbouncer")
	if err != nil {
		program = "/usr/sbin/pgbouncer"
	}
	cmd = exec.Command(program, "-q", filepath.Join(dir, "pgbouncer.ini"))
	if os.Geteuid() == 0 {
		cmd.Args = append(cmd.Args, "-u", "nobody")
	}
	require.NoError(t, cmd.Start(), "make test installs PgBouncer")
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	return postgres.DSN(dir, 6432, "forgeyard_app", "forgeyard"), cmd
}

func TestDaemonWorksThroughPgBouncer(t *testing.T) {
	for _, mode := range []string{"session", "transaction"} {
		t.Run(mode, func(t *testing.T) {
			dir := newDir(t)
			dsn, pooler := pgbouncer(t, filepath.Join(dir, "pg"), mode)
			s := start(t, fleet.Options{Dir: dir, Nodes: 1, Downloads: true, Env: []string{"FORGEYARD_POSTGRES_APP=" + dsn}})
			stop := s.load()
			for range 10 {
				s.awaitLease()
			}
			out, exit := s.cli("run", "exec", "--", "echo", "through the pooler")
			require.Zero(t, exit, out)
			require.Contains(t, out, "through the pooler")
			for _, command := range [][]string{
				{"release", "create", "app", "1.0.0", "--file", "pgbouncer_test.go"},
				{"release", "channel", "set", "app/stable", "--publish", "downloads"},
				{"release", "promote", "app", "1.0.0", "--to", "stable", "--wait"},
				{"deploy", "status"}, {"cluster", "history"}, {"audit", "list"},
			} {
				out, exit = s.cli(command...)
				require.Zero(t, exit, out)
			}
			stop()
			require.Empty(t, s.settle().Problems())

			// Killing PgBouncer must make every daemon unready. This proves that the readiness check connects
			// through PgBouncer, as ordinary queries do.
			require.NoError(t, pooler.Process.Kill())
			require.Eventually(t, func() bool { return s.ready() == 0 }, patience, poll)
		})
	}
}
