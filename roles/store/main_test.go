// This file has the databases, guards and sessions that the store's tests share.

package store

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/testkit/pgtest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// work is the SQL that creates the table for these tests' fenced writes. Its column seq orders the inserts.
const work = `CREATE TABLE work (seq bigint GENERATED ALWAYS AS IDENTITY, epoch bigint NOT NULL DEFAULT coordination.fenced_epoch(), note text);
	GRANT SELECT, INSERT ON work TO forgeyard_app`

// newDatabase returns a migrated database with an extra table, "work", for tests to write to.
func newDatabase(t testing.TB) *pgtest.Database {
	t.Helper()
	db := pgtest.New(t)
	_, err := session(t, db.Super).Exec(t.Context(), work)
	require.NoError(t, err)
	return db
}

// open returns a store on db, and records the store's cluster as the owner of db.
func open(t testing.TB, db *pgtest.Database, change ...func(*Config)) *Store {
	t.Helper()
	cfg := Config{Owner: db.Owner, App: db.App, Direct: db.Direct, Cluster: cluster.NewClusterID(), Name: "test", ProbeInterval: 50 * time.Millisecond}
	for _, f := range change {
		f(&cfg)
	}
	s, err := Open(t.Context(), cfg)
	require.NoError(t, err)
	t.Cleanup(s.Close)
	require.NoError(t, s.Migrate(t.Context()))
	return s
}

// session opens a plain connection, which is closed when the test finishes.
func session(t testing.TB, dsn string) *pgx.Conn {
	t.Helper()
	c, err := pgx.Connect(t.Context(), dsn)
	require.NoError(t, err)
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		_ = c.Close(ctx) // The error is ignored, because the test may have terminated the session.
	})
	return c
}

// one runs a query as a superuser, and returns its single value.
func one[T any](t testing.TB, db *pgtest.Database, sql string, args ...any) (v T) {
	t.Helper()
	require.NoError(t, session(t, db.Super).QueryRow(t.Context(), sql, args...).Scan(&v))
	return v
}

// insert queues an insert into the work table.
func insert(note string) func(*pgx.Batch) {
	return func(b *pgx.Batch) { b.Queue("INSERT INTO work (note) VALUES ($1)", note) }
}

func still() error { return nil }

// at returns the credentials for a fenced write by the scheduler role, in generation 1 and the given epoch.
func at(epoch int64, owner string) authority {
	return authority{role: int16(fsm.SchedulerLeader), generation: 1, epoch: epoch, owner: owner, incarnation: owner + "-1"}
}

// fakeBackend is a cluster backend whose committed view the test sets directly.
type fakeBackend struct {
	self cluster.Identity
	hint chan struct{}

	mu   sync.Mutex
	view fsm.View
}

func newFakeBackend() *fakeBackend {
	return &fakeBackend{
		self: cluster.Identity{Cluster: cluster.NewClusterID(), Node: cluster.NewNodeID(), Incarnation: cluster.NewIncarnationID()},
		hint: make(chan struct{}, 1), view: fsm.View{Generation: 1},
	}
}

// grant assigns the scheduler role to this process under an epoch.
func (c *fakeBackend) grant(epoch fsm.Epoch) {
	c.mu.Lock()
	c.view.Index++
	c.view.Roles = []fsm.RoleGrant{{Role: fsm.SchedulerLeader, Epoch: epoch, Owner: c.self.Node, Incarnation: c.self.Incarnation}}
	c.mu.Unlock()
	c.changed()
}

func (c *fakeBackend) changed() {
	select {
	case c.hint <- struct{}{}:
	default:
	}
}

// vacate leaves the scheduler role without an owner.
func (c *fakeBackend) vacate() {
	c.mu.Lock()
	c.view.Index++
	c.view.Roles = nil
	c.mu.Unlock()
	c.changed()
}

func (c *fakeBackend) Self() cluster.Identity                  { return c.self }
func (c *fakeBackend) Changes() (<-chan struct{}, func())      { return c.hint, func() {} }
func (c *fakeBackend) Confirmed() time.Time                    { return time.Now() }
func (c *fakeBackend) Leadership() (cluster.Leadership, bool)  { return cluster.Leadership{}, false }
func (c *fakeBackend) Reports() []cluster.NodeReport           { return nil }
func (c *fakeBackend) Peers() []cluster.Peer                   { return nil }
func (c *fakeBackend) SetReporter(func() cluster.HealthReport) {}
func (c *fakeBackend) StepDown(context.Context, string) error  { return nil }
func (c *fakeBackend) Close() error                            { return nil }

func (c *fakeBackend) View() cluster.View {
	c.mu.Lock()
	defer c.mu.Unlock()
	return cluster.View{View: c.view, Confirmed: time.Now()}
}

func (c *fakeBackend) LinearizableView(context.Context) (cluster.View, error) { return c.View(), nil }

// Propose marks the scheduler role as unowned if p is a BumpEpoch or a ReleaseRole for the role's current epoch.
func (c *fakeBackend) Propose(_ context.Context, p fsm.Proposal) (cluster.Commit, error) {
	var spent fsm.Epoch
	switch cmd := p.Command.(type) {
	case fsm.BumpEpoch:
		spent = cmd.ExpectedEpoch
	case fsm.ReleaseRole:
		spent = cmd.ExpectedEpoch
	}
	if c.View().Role(fsm.SchedulerLeader).Epoch == spent {
		c.vacate()
	}
	return cluster.Commit{}, nil
}

// holder is a cluster.Service to which a test can assign the scheduler role.
type holder struct {
	*fakeBackend
	service *cluster.Service
	last    fsm.Epoch
}

func newHolder(t testing.TB) *holder {
	t.Helper()
	h := &holder{fakeBackend: newFakeBackend()}
	h.service = cluster.NewService(cluster.ServiceConfig{Backend: h.fakeBackend, Roles: fsm.Roles()})
	h.service.Start()
	t.Cleanup(func() {
		h.end(t)
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		require.NoError(t, h.service.Close(ctx))
	})
	return h
}

// end vacates the role, and reports that its role instance has stopped.
func (h *holder) end(t testing.TB) {
	t.Helper()
	h.vacate()
	require.Eventually(t, func() bool { return h.service.Desired(fsm.SchedulerLeader).Epoch == 0 }, waitBound, time.Millisecond)
	h.service.Report(fsm.SchedulerLeader, h.last, cluster.TreeEnded, "", "")
}

// granted grants the scheduler role at the given epoch, and returns its guard before the role is
// active. Such a guard may raise the fence, but may not make other writes yet.
func (h *holder) granted(t testing.TB, epoch fsm.Epoch) (g cluster.RoleGuard) {
	t.Helper()
	if h.last != epoch {
		h.end(t)
		h.last = epoch
		h.grant(epoch)
	}
	require.Eventually(t, func() (ok bool) {
		var err error
		g, err = h.service.AcquireRole(t.Context(), fsm.SchedulerLeader)
		return err == nil && g.Epoch() == epoch
	}, waitBound, time.Millisecond)
	return g
}

// fenced returns a guard whose epoch is recorded in the fence row of s, so that it may write.
func (h *holder) fenced(t testing.TB, s *Store, epoch fsm.Epoch) cluster.RoleGuard {
	t.Helper()
	g := h.granted(t, epoch)
	require.NoError(t, s.RaiseFence(t.Context(), g))
	h.service.Report(fsm.SchedulerLeader, epoch, cluster.TreeFenced, "", "")
	require.Eventually(t, func() bool { return g.Check() == nil }, waitBound, time.Millisecond)
	return g
}

// These are the timeout and the polling interval for awaited conditions.
const (
	waitBound  = 10 * time.Second
	pollEvery  = 5 * time.Millisecond
	probeNever = time.Hour
)

func ping(ctx context.Context, c *pgx.Conn) error { return c.Ping(ctx) }

// nextEpoch returns an epoch that is above the database's fence, and no lower than the given minimum.
func nextEpoch(t testing.TB, db *pgtest.Database, least int) fsm.Epoch {
	t.Helper()
	return fsm.Epoch(max(int64(least), 1+one[int64](t, db, "SELECT coalesce(max(epoch), 0) FROM coordination.fence")))
}
