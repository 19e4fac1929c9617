//go:build e2e

// This file runs the scripts of a database elsewhere through a real PgBouncer in transaction mode.

package dumps

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
)

// startPooler returns the URL of a pooler that gives out its connections in turn, as a busy one does by chance.
func (m *managed) startPooler(ignored string) string {
	dir, err := os.MkdirTemp("", "pooler")
	require.NoError(m.t, err)
	require.NoError(m.t, os.Chmod(dir, 0o777))
	config := filepath.Join(dir, "pgbouncer.ini")
	require.NoError(m.t, os.WriteFile(config, fmt.Appendf(nil, "[databases]\n"+
		"pooled = host=%s port=%d dbname=shop user=postgres\n[pgbouncer]\nunix_socket_dir = %s\nauth_type = any\n"+
		"pool_mode = transaction\nserver_round_robin = 1\nignore_startup_parameters = %s\n",
		m.pg.Host(), m.pg.Port(), dir, ignored), 0o644))
	args := []string{config}
	if os.Geteuid() == 0 {
		args = []string{"-u", "postgres", config}
	}
	pooler := exec.CommandContext(m.t.Context(), "/usr/sbin/pgbouncer", args...)
	require.NoError(m.t, pooler.Start())
	m.t.Cleanup(func() {
		_ = pooler.Wait() // It is killed.
		require.NoError(m.t, os.RemoveAll(dir))
	})
	require.Eventually(m.t, func() bool {
		conn, err := net.Dial("unix", filepath.Join(dir, ".s.PGSQL.6432"))
		return err == nil && conn.Close() == nil
	}, time.Minute, 20*time.Millisecond)
	return "postgres://shop@/pooled?port=6432&host=" + dir
}

func TestDumpRefusesAPoolerThatPassesOneRoundOfTheCheck(t *testing.T) {
	m := newManaged(t)
	address := m.startPooler("options")
	var pool []*pgx.Conn
	for range 2 {
		conn, err := pgx.Connect(t.Context(), address)
		require.NoError(t, err)
		defer conn.Close(context.Background())
		_, err = conn.Exec(t.Context(), "BEGIN")
		require.NoError(t, err)
		pool = append(pool, conn)
	}
	for _, conn := range pool {
		_, err := conn.Exec(t.Context(), "COMMIT")
		require.NoError(t, err)
	}
	m.open(address)
	m.refuses(m.db.Dump(), "pooler")
}

func TestApplicationsURLIsFollowedThroughAPooler(t *testing.T) {
	m := newManaged(t)
	require.Equal(t, m.inspect().Server, m.reached(m.startPooler("extra_float_digits")+"&pgbouncer=true"))
}
