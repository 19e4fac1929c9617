// This file tests which queries are reported, on a real server.

package slowqueries

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/pgtest"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

func TestSlowQueryIsReportedByOneOfTwoHosts(t *testing.T) {
	db, reports := pgtest.New(t), make(chan string, 1000)
	ctx, cancel := context.WithCancel(t.Context())
	var hosts tasks.Children
	for range 2 {
		hosts.Go(func() { Watch(ctx, db.Super, func(text string) { reports <- text }) })
	}
	defer hosts.Wait()
	defer cancel()
	conn, err := pgx.Connect(ctx, db.Super)
	require.NoError(t, err)
	defer conn.Close(ctx)
	require.Eventually(t, func() bool {
		_, err := conn.Exec(ctx, "SELECT\n  pg_sleep(2.1)")
		return err == nil && len(reports) > 0
	}, 2*time.Minute, time.Millisecond)
	require.Regexp(t, `^a slow query took at least [\d.]+s: SELECT pg_sleep\(2.1\)$`, <-reports)
	require.NoError(t, watch(ctx, db.Super, nil), "a further host leaves the sampling to the first")
}

func TestStuckQueryIsReportedOnceBeforeItEnds(t *testing.T) {
	var reports []string
	running := queries{}
	for _, sampled := range [][]query{
		{{ID: "1", Lasted: time.Second, Blocked: true}}, {{ID: "1", Lasted: stuck, Text: "UPDATE"}},
		{{ID: "1", Lasted: time.Minute, Text: "UPDATE"}}, nil,
	} {
		running = running.advance(sampled, func(text string) { reports = append(reports, text) })
	}
	require.Equal(t, []string{
		"a slow query still runs after 30s, waiting for a lock: UPDATE",
		"a slow query took at least 1m0s, waiting for a lock: UPDATE",
	}, reports)
}
