// This file runs three daemons in virtual time, with clients that check them continuously.

package deploy_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/deploy/deploytest"
	"github.com/forgeyard/forgeyard/roles/deploy/model"
	"github.com/forgeyard/forgeyard/testkit/bubble"
	"github.com/forgeyard/forgeyard/testkit/pgtest"
)

const tokenTTL = 8 * time.Second

type fleet struct {
	*bubble.Fleet
	t        *testing.T
	sql      *pgx.Conn
	dir      string
	versions int
	live     string // the version that every ready daemon must run
}

// inFleet starts a fleet on which version 1 is live.
func inFleet(t *testing.T, test func(*testing.T, *fleet)) { inFleetStaging(t, time.Second, test) }

func inFleetStaging(t *testing.T, stageTimeout time.Duration, test func(*testing.T, *fleet)) {
	inEmptyFleet(t, stageTimeout, 3, func(t *testing.T, f *fleet) {
		owner, _, _ := f.settled()
		require.Equal(t, model.Live, f.conclude(owner, f.start(owner)).State)
		stop := f.watch()
		defer stop()
		test(t, f)
	})
}

// inEmptyFleet starts three daemons to which nothing has been deployed.
func inEmptyFleet(t *testing.T, stageTimeout time.Duration, expectedSize int, test func(*testing.T, *fleet)) {
	t.Parallel()
	db, dir := pgtest.New(t), t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		f := &fleet{t: t, dir: dir}
		f.Fleet = bubble.NewWith(t, db, bubble.Options{
			Size: 3, Seed: 1, Log: io.Discard,
			Config: func(cfg *config.Config) {
				cfg.CAS.URL, cfg.Roles = "file://"+filepath.Join(dir, "cas"), []fsm.Role{role}
				d := &cfg.Deploy
				d.Allow, d.Timeout, d.StageTimeout, d.TokenTTL = deploytest.Allow(), time.Second, stageTimeout, tokenTTL
				d.ExpectedFleetSize = expectedSize
			},
			Outside: func(n *bubble.Node, out *daemon.Outside) {
				out.Deploy = f.faults(n).options()
				dial := out.Postgres
				out.Postgres = func(ctx context.Context, network, addr string) (net.Conn, error) {
					c, err := dial(ctx, network, addr)
					if err != nil {
						return nil, err
					}
					return lossy{c}, nil
				}
			},
		})
		f.sql = f.connect()
		f.setDatabaseClock(0)
		test(t, f)
		f.Await("the scope is free", func() bool {
			_, held := f.Nodes[0].Coordination().View().Held(fsm.DeploymentGlobalSwitch)
			return !held
		})
	})
}

func (f *fleet) connect() *pgx.Conn {
	c, err := pgx.Connect(f.t.Context(), f.Database.Super)
	require.NoError(f.t, err)
	f.t.Cleanup(func() { require.NoError(f.t, c.Close(context.Background())) })
	return c
}

// setDatabaseClock moves the database's clock ahead, and makes it run a thousand times slower than real time from then on.
// Otherwise a slow machine would let tokens expire in the database while only a moment of virtual time passes.
func (f *fleet) setDatabaseClock(ahead time.Duration) {
	f.t.Helper()
	var statement string
	require.NoError(f.t, f.sql.QueryRow(f.t.Context(), `
SELECT format('CREATE OR REPLACE FUNCTION coordination.clock() RETURNS timestamptz LANGUAGE sql VOLATILE PARALLEL SAFE
               AS $$SELECT timestamptz %L + (pg_catalog.clock_timestamp() - timestamptz %L) / 1000$$',
              coordination.clock() + $1::interval, clock_timestamp())`, ahead).Scan(&statement))
	_, err := f.sql.Exec(f.t.Context(), statement)
	require.NoError(f.t, err)
}

func (f *fleet) faults(n *bubble.Node) faults { return faults(filepath.Join(f.dir, n.Name)) }

func (f *fleet) api(n *bubble.Node) api { return api{f.t, n.Client, "http://localhost"} }

// settled waits until all three voters are healthy and run the live version. It returns the node that
// has the coordinator role, the role's epoch, and the other nodes.
func (f *fleet) settled() (owner *bubble.Node, epoch fsm.Epoch, others []*bubble.Node) {
	f.t.Helper()
	for _, n := range f.Nodes {
		n.Await("all are healthy", func(s health.ClusterStatus) bool { return s.Quorum.VotersHealthy == 3 && s.Roles.Active == 1 })
		f.api(n).runs(f.live)
	}
	owner, epoch = f.ActiveAbove(role, 0, f.Nodes...)
	return owner, epoch, slices.DeleteFunc(slices.Clone(f.Nodes), func(n *bubble.Node) bool { return n == owner })
}

// start begins deploying the next version through the daemon n.
func (f *fleet) start(n *bubble.Node) model.Target {
	f.versions++
	return f.api(n).apply(deploytest.Artifact(fmt.Sprint(f.versions)))
}

// conclude waits until the deployment of the newest version has finished.
func (f *fleet) conclude(n *bubble.Node, t model.Target) model.Target {
	f.t.Helper()
	if t = f.api(n).ended(t); t.State == model.Live {
		f.live = fmt.Sprint(f.versions)
	}
	return t
}

func (f *fleet) awaitHit(n *bubble.Node, fault string) {
	f.t.Helper()
	await(f.t, fault, func() bool { return f.faults(n).hit(fault) })
}

// watch runs two clients for each daemon until stop is called. One asserts that only revisions that have gone live
// answer requests. The other asserts that a daemon is ready only on the live revision, and never during a deployment.
func (f *fleet) watch() (stop func()) {
	var clients sync.WaitGroup
	var done atomic.Bool
	var answers, unready atomic.Int64
	every := func(check func(*pgx.Conn)) {
		sql := f.connect()
		clients.Go(func() {
			for ; !done.Load(); <-time.After(400 * time.Millisecond) {
				check(sql)
			}
		})
	}
	for _, n := range f.Nodes {
		a := f.api(n)
		every(func(sql *pgx.Conn) {
			if version := a.version(); version != "" {
				var live bool
				assert.NoError(f.t, sql.QueryRow(context.Background(), `SELECT EXISTS (SELECT FROM forge.deploy_targets WHERE state = 'live' AND revision = $1)`,
					deploytest.Revision(deploytest.Artifact(version))).Scan(&live))
				assert.True(f.t, live, "%s answered with version %s, which is not live", n.Name, version)
				answers.Add(1)
			}
		})
		every(func(sql *pgx.Conn) {
			before := f.truth(sql)
			if !a.ready() {
				unready.Add(1)
			} else if version := a.version(); version != "" && before == f.truth(sql) {
				assert.False(f.t, before.deploying, "%s is ready during a deployment", n.Name)
				assert.Equal(f.t, before.live, deploytest.Revision(deploytest.Artifact(version)), "%s is ready on version %s", n.Name, version)
			}
		})
	}
	return func() {
		done.Store(true)
		clients.Wait()
		require.Positive(f.t, answers.Load(), "the clients were never answered")
		f.t.Logf("the clients saw %d answers and %d unready probes", answers.Load(), unready.Load())
	}
}

type truth struct {
	live      string
	deploying bool
	receipts  int
}

func (f *fleet) truth(sql *pgx.Conn) (t truth) {
	assert.NoError(f.t, sql.QueryRow(context.Background(), `SELECT (SELECT revision FROM forge.deploy_targets WHERE state = 'live' ORDER BY seq DESC LIMIT 1),
		EXISTS (SELECT FROM forge.deploy_targets WHERE state = 'deploying'), (SELECT count(*) FROM forge.deploy_receipts)`).Scan(&t.live, &t.deploying, &t.receipts))
	return t
}

func (f *fleet) status(n *bubble.Node) model.StatusDocument {
	return ask[model.StatusDocument](f.api(n), http.MethodGet, "/v1/deploy/status", nil)
}
