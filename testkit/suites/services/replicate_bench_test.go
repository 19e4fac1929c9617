//go:build e2e

// This file measures for how long env replicate closes a site, beside pg_dump and pg_restore by hand.

package services

import (
	"cmp"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/internal/runtimes"
)

// BenchmarkReplicate moves 1 GB of rows. By hand, no application stops or starts, and nothing is analyzed.
func BenchmarkReplicate(b *testing.B) {
	runtimes.EachBenchmark(b, func(b *testing.B, rt *runtimes.Runtime) {
		m, rows := newReplicatingTeam(b, rt, 1), cmp.Or(os.Getenv(rowsVariable), "3300000")
		// These are PostgreSQL's defaults. With those of the tests, the load would write no WAL.
		require.NoError(b, m.server.Stop(b.Context()))
		m.options.Fsync = true
		m.options.Extra = append(m.options.Extra, "wal_level=replica", "shared_buffers=128MB")
		m.startServer()
		m.shipOrderingShop("1", "CREATE TABLE orders (id serial PRIMARY KEY, item text)")
		b.Log(m.onOldServer(`CREATE TABLE events (id bigint PRIMARY KEY, body text);
			INSERT INTO events SELECT n, repeat(md5(n::text), 6) || md5(random()::text) || md5(random()::text)
				FROM generate_series(1, ` + rows + `) n;
			VACUUM ANALYZE; CHECKPOINT; SELECT pg_size_pretty(pg_database_size('postgres'))`))

		const dump = "pg_dump -U postgres -Fc -Z0"
		const restore = "pg_restore --no-owner -d postgres://admin:" + adminPassword + "@" + model.LocalAddress +
			":25060/hand"
		byHand := func(line string) float64 {
			m.admin("postgres", "CREATE DATABASE hand OWNER admin; CHECKPOINT")
			m.sh("sync")
			took, err := time.ParseDuration(m.in(database,
				"now() { cut -d' ' -f1 /proc/uptime | tr -d .; }; began=$(now); "+line+"; echo $(($(now) - began))0ms"))
			require.NoError(b, err)
			m.admin("postgres", "DROP DATABASE hand; CHECKPOINT")
			return took.Seconds()
		}
		hand := byHand(dump + " -f /dumps/hand; " + restore + " /dumps/hand; rm /dumps/hand")
		piped := byHand(dump + " | " + restore)

		m.sh("sync")
		stop, began := m.keepOrdering(), time.Now()
		b.Log(m.sh(replicateCommand + " --yes"))
		whole, seen := time.Since(began), stop()
		require.Empty(b, seen.others)
		require.Equal(b, rows, m.admin("shop", "SELECT count(*) FROM events"))
		b.ReportMetric(seen.closed.Seconds(), "closed-s")
		b.ReportMetric(hand, "hand-s")
		b.ReportMetric(piped, "hand-piped-s")
		b.ReportMetric(seen.closed.Seconds()/hand, "closed/hand")
		b.ReportMetric(whole.Seconds(), "command-s")
	}, runtimes.Podman)
}
