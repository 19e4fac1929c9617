// These tests check which of the DSN's servers count as streaming standbys.

package store

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestStandbyStateIsClassified(t *testing.T) {
	now := time.Unix(1e9, 0)
	primary := replica{started: now.Add(-time.Hour), witnessed: now, senders: 1, standbyNames: "*"}
	for name, c := range map[string]struct {
		second  replica
		state   ServerState
		problem string
	}{
		"it follows":              {replica{standby: true, receiving: true, witnessed: now.Add(-2 * time.Second)}, ServerStreaming, ""},
		"it was asked later":      {replica{standby: true, receiving: true, witnessed: now.Add(time.Second)}, ServerStreaming, ""},
		"its replay is paused":    {replica{standby: true, receiving: true, witnessed: now.Add(-time.Minute)}, ServerStalled, "1m0s behind"},
		"its WAL has been pruned": {replica{standby: true, witnessed: now}, ServerStalled, "receives no WAL"},
		"it is an old primary":    {replica{started: now.Add(-9 * time.Hour), witnessed: now.Add(-time.Hour)}, ServerStalled, "second primary"},
		"it is another address":   {replica{started: primary.started, witnessed: now.Add(-time.Second)}, ServerPrimary, ""},
		"it is starting":          {replica{err: &pgconn.PgError{Message: "the database system is starting up"}}, ServerStalled, "starting up"},
		"it has no power":         {replica{err: context.DeadlineExceeded}, ServerSilent, "does not answer"},
	} {
		got := replicationOf([]replica{c.second, primary})
		require.Equal(t, []ServerState{c.state, ServerPrimary}, states(got), name)
		require.Contains(t, got.Servers[0].Problem, c.problem, name)
		require.Equal(t, []int{1, 1}, []int{got.Senders, got.Required}, name)
	}
	require.Zero(t, replicationOf([]replica{{standby: true}, {err: context.DeadlineExceeded}}), "there is no primary to compare with")
}

func states(r Replication) (all []ServerState) {
	for _, server := range r.Servers {
		all = append(all, server.State)
	}
	return all
}

func TestSynchronousStandbyCountIsParsed(t *testing.T) {
	for names, want := range map[string]int{"": 0, "*": 1, "a, b": 1, `"10.0.0.12"`: 1, "2 (a, b, c)": 2, "ANY 1 (*)": 1, "first 3(a,b,c)": 3} {
		require.Equal(t, want, requiredStandbys(names), names)
	}
}

// Store.Replication must report each standby's state. It must do so without the details in pg_stat_replication
// and pg_stat_wal_receiver, which the application's PostgreSQL role has no permission to read.
func TestReplicationStateIsReadFromRealPostgresServers(t *testing.T) {
	sample.Long(t)
	ctx := t.Context()
	s, servers := replicated(t, 2)
	await := func(want ...ServerState) (r Replication) {
		require.Eventually(t, func() bool {
			asking, cancel := context.WithTimeout(ctx, 2*time.Second)
			defer cancel()
			r = s.Replication(asking)
			return slices.Equal(want, states(r))
		}, time.Minute, 20*time.Millisecond, "want %v", want)
		return r
	}
	// The receiver of the continuous backup has a WAL sender too, but it can take no standby's place.
	address := fmt.Sprintf("host=%s port=%d user=postgres", servers[0].Host(), servers[0].Port())
	receiver, err := pgconn.Connect(ctx, address+" replication=true application_name="+pglog.ApplicationName)
	require.NoError(t, err)
	defer receiver.Close(ctx)
	healthy := await(ServerPrimary, ServerStreaming, ServerStreaming)
	require.Equal(t, []int{2, 1}, []int{healthy.Senders, healthy.Required})

	require.NoError(t, servers[1].Pause())
	require.Equal(t, 2, await(ServerPrimary, ServerSilent, ServerStreaming).Senders, "the primary has not noticed yet")
	require.NoError(t, servers[1].Resume())
	require.NoError(t, servers[1].Configure(ctx, "primary_conninfo", ""))
	require.NoError(t, servers[2].Stop(ctx))
	require.Contains(t, await(ServerPrimary, ServerStalled, ServerStalled).Servers[1].Problem, "receives no WAL")
}
