// This file tests migration steps on three daemons in virtual time. Some of the daemons run a binary that lacks the steps.

package migration_test

import (
	"context"
	"io"
	"net/http"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/migration"
	"github.com/forgeyard/forgeyard/roles/migration/model"
	"github.com/forgeyard/forgeyard/testkit/bubble"
	"github.com/forgeyard/forgeyard/testkit/pgtest"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

const (
	role = fsm.MigrationCoordinator
	rows = 400
)

// The backfill counts how often it updates each row, so that the test can detect a repeated batch.
var (
	backfill = migration.Step{Name: "widgets.copy", Kind: model.Backfill, Summary: "copy old to new", BatchSize: 10, SQL: `
		UPDATE forge.widgets SET new = old, visits = visits + 1, epoch = coordination.fenced_epoch()
		 WHERE id IN (SELECT id FROM forge.widgets WHERE id > coalesce(nullif($1, '')::int, 0) ORDER BY id LIMIT $2) RETURNING id AS key`}
	contract = migration.Step{
		Name: "widgets.drop-old", Kind: model.Contract, Summary: "drop the old column", SQL: `ALTER TABLE forge.widgets DROP COLUMN old`,
		Floor: migration.Floor{Module: "migration", Version: 1, Build: "v2"},
	}
)

func newDatabase(t *testing.T) *pgtest.Database {
	db := pgtest.New(t)
	owner, err := pgx.Connect(t.Context(), db.Owner)
	require.NoError(t, err)
	defer owner.Close(t.Context())
	_, err = owner.Exec(t.Context(), `
		CREATE TABLE forge.widgets (id int PRIMARY KEY, old text, new text, visits int NOT NULL DEFAULT 0, epoch bigint);
		INSERT INTO forge.widgets SELECT n, 'widget ' || n FROM generate_series(1, 400) n;
		GRANT SELECT, UPDATE ON forge.widgets TO forgeyard_app`)
	require.NoError(t, err)
	return db
}

type fleet struct {
	*bubble.Fleet
	t        *testing.T
	sql      *pgx.Conn
	upgraded sync.Map // upgraded holds the names of the nodes that will start as a newer version, which knows the migration steps.
}

func inFleet(t *testing.T, steps []migration.Step, test func(*testing.T, *fleet)) {
	db := newDatabase(t)
	synctest.Test(t, func(t *testing.T) {
		f := &fleet{t: t}
		f.Fleet = bubble.NewWith(t, db, bubble.Options{
			Size: 3, Seed: 1, Log: io.Discard,
			Config: func(cfg *config.Config) { cfg.Roles = []fsm.Role{role} },
			Outside: func(n *bubble.Node, out *daemon.Outside) {
				if _, ok := f.upgraded.Load(n.Name); ok {
					out.MigrationSteps = steps
				}
			},
		})
		var err error
		f.sql, err = pgx.Connect(t.Context(), db.Super)
		require.NoError(t, err)
		defer f.sql.Close(context.Background())
		test(t, f)
	})
}

func (f *fleet) upgrade(nodes ...*bubble.Node) {
	for _, n := range nodes {
		f.upgraded.Store(n.Name, true)
		n.Stop()
		require.NoError(f.t, n.Start(daemon.Start{}))
		f.ActiveAbove(role, 0, f.Nodes...)
	}
}

func (f *fleet) count(query string) (n int) {
	require.NoError(f.t, f.sql.QueryRow(f.t.Context(), "SELECT "+query).Scan(&n))
	return n
}

func (f *fleet) step(n *bubble.Node, i int) model.StepStatus {
	var s model.Status
	n.Call(http.MethodGet, "/v1/migrations", nil, &s)
	return s.Steps[i]
}

func TestBackfillResumesAfterKills(t *testing.T) {
	sample.Long(t)
	inFleet(t, []migration.Step{backfill}, func(t *testing.T, f *fleet) {
		f.upgrade(f.Nodes...)
		visited := func() int { return f.count("count(*) FROM forge.widgets WHERE visits > 0") }
		for range 2 {
			for before := visited(); visited() < before+30; {
				<-time.After(5 * time.Millisecond)
			}
			owner, epoch := f.ActiveAbove(role, 0, f.Nodes...)
			_, held := owner.Coordination().View().Held(fsm.ClusterMigration)
			require.True(t, held)
			owner.Kill()
			require.Less(t, visited(), rows, "it was killed midway")
			f.ActiveAbove(role, epoch, slices.DeleteFunc(slices.Clone(f.Nodes), func(n *bubble.Node) bool { return n == owner })...)
			require.NoError(t, owner.Start(daemon.Start{}))
		}
		f.Await("the backfill ends", func() bool { return f.count("count(finished_at) FROM coordination.migration_steps") == 1 })
		require.Equal(t, rows, f.count("count(*) FROM forge.widgets WHERE visits = 1 AND new = old"))
		require.GreaterOrEqual(t, f.count("count(DISTINCT epoch) FROM forge.widgets"), 3)
		step := f.step(f.Nodes[0], 0)
		require.Equal(t, model.Done, step.State)
		require.EqualValues(t, []int64{rows, rows / 10}, []int64{step.Rows, step.Batches})
		require.Equal(t, 1, f.count("count(*) FROM forge.outbox WHERE kind = 'migration.finished'"))
		f.Await("the scope is free", func() bool {
			_, held := f.Nodes[0].Coordination().View().Held(fsm.ClusterMigration)
			return !held
		})
	})
}

func TestDestructiveMigrationWaitsForOlderMembers(t *testing.T) {
	sample.Long(t)
	inFleet(t, []migration.Step{contract}, func(t *testing.T, f *fleet) {
		const oldColumn = "count(*) FROM pg_attribute WHERE attrelid = 'forge.widgets'::regclass AND attname = 'old'"
		waits := func() {
			<-time.After(70 * time.Second) // Wait longer than any polling interval of the role.
			require.Equal(t, 1, f.count(oldColumn))
		}
		a, older := f.Nodes[0], f.Nodes[2]
		f.upgrade(a, f.Nodes[1])
		if owner, _ := f.ActiveAbove(role, 0, f.Nodes...); owner == older {
			a.Call(http.MethodPost, "/v1/cluster/transfer-leader", map[string]string{"node": a.Name}, nil)
		}
		require.Contains(t, f.step(a, 0).BlockedBy[0], older.Name+" runs an older build")
		status, _ := a.Ask(t.Context(), http.MethodPost, "/v1/migrations/up", nil, struct{}{}, nil)
		require.Equal(t, http.StatusConflict, status)
		require.Zero(t, f.count("count(*) FROM coordination.migration_steps"))

		// Insert the request directly, to bypass the API's check. The coordinator must also check that every
		// member's binary has the migration step, because a member may be downgraded after the request.
		_, err := f.sql.Exec(t.Context(), `INSERT INTO coordination.migration_steps (name, requested_by) VALUES ($1, 'operator')`, contract.Name)
		require.NoError(t, err)
		waits()
		older.Stop()
		require.Contains(t, f.step(a, 0).BlockedBy[0], older.Name+" does not answer")
		require.Equal(t, 1, f.count(oldColumn))

		f.upgraded.Store(older.Name, true)
		require.NoError(t, older.Start(daemon.Start{}))
		f.Await("the column is dropped", func() bool { return f.count(oldColumn) == 0 })
		require.Equal(t, model.Done, f.step(a, 0).State)
		require.Equal(t, 1, f.count("count(*) FROM coordination.schema_floor WHERE oldest_build = 'v2'"))
	})
}
