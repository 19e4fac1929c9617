// This file measures what a job costs: processor time on both sides of the connection, and WAL.

package peers

import (
	"fmt"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/postgres"
)

// cost holds the CPU time and the WAL bytes that a benchmark used. It uses CPU time because other load
// on the machine affects that far less than elapsed time.
type cost struct {
	server, client time.Duration
	wal            int64 // bytes written to PostgreSQL's write-ahead log
}

func (c cost) perJob(jobs int) string {
	n := float64(jobs)
	return fmt.Sprintf("%.0f µs in PostgreSQL, %.0f µs in Go, %.0f bytes of WAL", c.server.Seconds()*1e6/n, c.client.Seconds()*1e6/n, float64(c.wal)/n)
}

// add calls work, and adds the CPU time and WAL bytes that it consumed to c.
func (c *cost) add(b *testing.B, srv *postgres.Server, super *pgxpool.Pool, work func()) {
	b.Helper()
	position := func() (lsn int64) {
		require.NoError(b, super.QueryRow(b.Context(), `SELECT (pg_current_wal_insert_lsn() - '0/0')::bigint`).Scan(&lsn))
		return lsn
	}
	wal, before, client := position(), serverTimes(b, srv), ownTime(b)
	work()
	c.client += ownTime(b) - client
	for pid, used := range serverTimes(b, srv) {
		c.server += used - before[pid]
	}
	c.wal += position() - wal
}

// serverTimes reads the processor time of each of the server's processes.
func serverTimes(b *testing.B, srv *postgres.Server) map[int]time.Duration {
	pids, err := srv.Backends()
	require.NoError(b, err)
	times := map[int]time.Duration{}
	for _, pid := range pids {
		text, err := os.ReadFile(fmt.Sprintf("/proc/%d/schedstat", pid))
		if err != nil {
			continue // The process has just exited.
		}
		var used time.Duration
		_, err = fmt.Sscan(string(text), &used)
		require.NoError(b, err)
		times[pid] = used
	}
	return times
}

func ownTime(b *testing.B) time.Duration {
	var u syscall.Rusage
	require.NoError(b, syscall.Getrusage(syscall.RUSAGE_SELF, &u))
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
