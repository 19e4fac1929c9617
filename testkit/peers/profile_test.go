// This file profiles the PostgreSQL statements of a job, for Forgeyard and River.

package peers

import (
	"fmt"
	"strings"
	"testing"
	"text/tabwriter"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"
)

// BenchmarkProfile prints pg_stat_statements for each job submitted and for each job completed. Statements inside
// triggers and functions are marked with "+": their cost is also part of the statement that called them.
func BenchmarkProfile(b *testing.B) {
	srv := durable(b, "shared_preload_libraries=pg_stat_statements", "pg_stat_statements.track=all", "pg_stat_statements.track_planning=on")
	river, fleet := newRiver(b, srv, "river", atOnce), newPlane(b, srv, "plane")
	defer fleet.bare(b, 2, atOnce/2)()
	_, err := fleet.super.Exec(b.Context(), "CREATE EXTENSION pg_stat_statements")
	require.NoError(b, err)
	const jobs = many * 1000
	for _, print := range []bool{false, true} { // the first round warms both sides up
		river.tidy(b)
		fleet.tidy(b)
		for _, step := range []struct {
			name, db string
			do       func()
		}{
			{"River, insert", "river", func() { river.insert(b, jobs) }},
			{"River, work", "river", func() { river.drain(b) }},
			{"Forgeyard, submit", "plane", func() { fleet.insert(b, many) }},
			{"Forgeyard, lease and complete", "plane", func() { fleet.drain(b) }},
		} {
			_, err := fleet.super.Exec(b.Context(), "SELECT pg_stat_statements_reset()")
			require.NoError(b, err)
			step.do()
			if print {
				b.Logf("%s, for each job:\n%s", step.name, statements(b, fleet.super, step.db, jobs))
			}
		}
	}
	b.ReportMetric(0, "ns/op")
}

func statements(b *testing.B, super *pgxpool.Pool, db string, jobs int) string {
	rows, err := super.Query(b.Context(), `
		SELECT calls, total_exec_time * 1000 / $2, total_plan_time * 1000 / $2, (shared_blks_hit + shared_blks_read)::float8 / $2,
		       wal_records::float8 / $2, wal_bytes::float8 / $2, CASE WHEN toplevel THEN '' ELSE '+ ' END || query
		  FROM pg_stat_statements WHERE dbid = (SELECT oid FROM pg_database WHERE datname = $1) AND (total_exec_time + total_plan_time) * 1000 / $2 > 0.2
		 ORDER BY total_exec_time DESC`, db, float64(jobs))
	require.NoError(b, err)
	var out strings.Builder
	table := tabwriter.NewWriter(&out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "calls\trun µs\tplan µs\tbuffers\tWAL records\tWAL bytes\tstatement")
	var calls int
	var run, plan, buffers, records, bytes float64
	var sql string
	_, err = pgx.ForEachRow(rows, []any{&calls, &run, &plan, &buffers, &records, &bytes, &sql}, func() error {
		_, err := fmt.Fprintf(table, "%d\t%.1f\t%.1f\t%.1f\t%.1f\t%.0f\t%.70s\n", calls, run, plan, buffers, records, bytes, strings.Join(strings.Fields(sql), " "))
		return err
	})
	require.NoError(b, err)
	require.NoError(b, table.Flush())
	return out.String()
}
