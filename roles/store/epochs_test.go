// These tests cover the results and the cost of HighestEpochs.

package store

import (
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/testkit/pgtest"
)

// ended is SQL that inserts a long history of job leases, of which only one is active. It bypasses triggers and foreign keys, so that it needs no jobs or
// agents.
const ended = `
	INSERT INTO forge.leases (job_id, attempt, agent_id, epoch, generation, expires_at, state, ended_at, outcome)
		SELECT lpad(n::text, 26, '0'), 1, 'agent', 3, 1, now(), 'done', now(), 'succeeded' FROM generate_series(1, 5000) n;
	INSERT INTO forge.leases (job_id, attempt, agent_id, epoch, generation, expires_at) VALUES (repeat('j', 26), 1, 'agent', 4, 1, now());
	INSERT INTO forge.dispatch (lease_id, agent_id, epoch, generation, state, delivered_at) SELECT id, agent_id, epoch, generation, 'delivered', now() FROM forge.leases;
	ANALYZE`

func TestHighestEpochsReturnsEachRolesHighestEpochInTheDatabase(t *testing.T) {
	db := pgtest.New(t)
	s := open(t, db)
	stored := func() map[fsm.Role]Stored {
		t.Helper()
		got, err := s.HighestEpochs(t.Context())
		require.NoError(t, err)
		return got
	}
	require.Empty(t, stored(), "a new database holds none")

	super := session(t, db.Super)
	run := func(sql string) {
		t.Helper()
		_, err := super.Exec(t.Context(), "SET session_replication_role = replica;"+sql, pgx.QueryExecModeSimpleProtocol)
		require.NoError(t, err)
	}
	require.NoError(t, s.raise(t.Context(), at(5, "a")))
	other := at(8, "b")
	other.role = int16(fsm.ReleaseCoordinator)
	require.NoError(t, s.raise(t.Context(), other))
	run(ended)
	require.Equal(t, map[fsm.Role]Stored{
		fsm.SchedulerLeader: {
			Fence: model.CommitStamp{Generation: 1, Epoch: 5}, Rows: model.CommitStamp{Generation: 1, Epoch: 4},
		},
		fsm.ReleaseCoordinator: {Fence: model.CommitStamp{Generation: 1, Epoch: 8}},
	}, stored())

	// Write a row with a higher epoch than the fence into each table in turn, as a second fleet or a restored backup would.
	for _, step := range []struct {
		sql  string
		want model.CommitStamp
	}{
		{"UPDATE forge.tick SET generation = 1, epoch = 6", model.CommitStamp{Generation: 1, Epoch: 6}},
		{
			"UPDATE forge.dispatch SET epoch = 7, state = 'open', delivered_at = NULL WHERE epoch = 4",
			model.CommitStamp{Generation: 1, Epoch: 7},
		},
		{"UPDATE forge.leases SET epoch = 9 WHERE state = 'active'", model.CommitStamp{Generation: 1, Epoch: 9}},
		{"UPDATE forge.tick SET generation = 2, epoch = 1", model.CommitStamp{Generation: 2, Epoch: 1}},
	} {
		run(step.sql)
		got := stored()[fsm.SchedulerLeader]
		require.Equal(t, Stored{Fence: model.CommitStamp{Generation: 1, Epoch: 5}, Rows: step.want}, got, step.sql)
		require.Equal(t, step.want, got.Highest())
	}
	require.NoError(t, s.raise(t.Context(), authority{role: 1, generation: 3, epoch: 1, owner: "c", incarnation: "c-1"}))
	require.Equal(t, model.CommitStamp{Generation: 3, Epoch: 1}, stored()[fsm.SchedulerLeader].Highest(),
		"the generation is compared first")
}

func TestHighestEpochQuerySkipsFinishedRows(t *testing.T) {
	db := pgtest.New(t)
	super := session(t, db.Super)
	_, err := super.Exec(t.Context(), "SET session_replication_role = replica;"+ended, pgx.QueryExecModeSimpleProtocol)
	require.NoError(t, err)
	rows, err := super.Query(t.Context(), "EXPLAIN "+epochsSQL)
	require.NoError(t, err)
	lines, err := pgx.CollectRows(rows, pgx.RowTo[string])
	require.NoError(t, err)
	plan := strings.Join(lines, "\n")
	require.NotContains(t, plan, "Seq Scan on leases", plan)
	require.NotContains(t, plan, "Seq Scan on dispatch", plan)
}
