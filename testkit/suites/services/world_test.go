// This file sets up a fleet in virtual time with three simulated hosts. A simulated visitor sends requests to every host continuously.

package services

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/migrations"
	"github.com/forgeyard/forgeyard/roles/service/hosttest"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/bubble"
	"github.com/forgeyard/forgeyard/testkit/internal/dbclock"
	"github.com/forgeyard/forgeyard/testkit/internal/rollouts"
	"github.com/forgeyard/forgeyard/testkit/pgtest"
)

const (
	role       = fsm.DeploymentCoordinator
	production = rollouts.Environment
	envPath    = "/v1/environments/" + production
	probed     = "\nhealth: {http: /up, within: 3s, steady: 500ms}\ndrain: 1s"
	good       = "run: [serve]" + probed
	// receipt is not a real rollout phase. Tests use it to name the moment just before a rollout's receipt is stored.
	receipt model.Phase = ""
)

// trap simulates a paused coordinator. It blocks the coordinator just before the given rollout phase is stored. It triggers only once.
type trap struct {
	phase   model.Phase
	reached atomic.Bool
	resume  chan struct{}
}

type world struct {
	*bubble.Fleet
	t        *testing.T
	sql      *pgx.Conn
	via      *bubble.Node // the daemon to which the test sends its requests
	admin    *http.Client // a client of the administration socket of the daemon that was started last
	admins   sync.Map     // such a client for each daemon, by its name
	trap     atomic.Pointer[trap]
	observe  atomic.Pointer[func(model.Phase)] // is called before each phase is stored
	versions int
	dbClock  *dbclock.Clock
	inbox    inbox // what the receivers of notifications have been sent
}

// inWorld runs a test on a fleet whose three hosts belong to shop/production. Afterwards it checks that the receipts of all rollouts are correct.
func inWorld(t *testing.T, daemons int, test func(*testing.T, *world)) {
	inWorldWith(t, daemons, func(*config.Config) {}, test)
}

// inWorldWith is inWorld with a change to the configuration of each daemon.
func inWorldWith(t *testing.T, daemons int, configure func(*config.Config), test func(*testing.T, *world)) {
	t.Parallel()
	runWorld(t, daemons, configure, test)
}

// runWorld is like inWorldWith, but returns only when the test has run.
func runWorld(t *testing.T, daemons int, configure func(*config.Config), test func(*testing.T, *world)) {
	db, dir := pgtest.New(t), t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		w := &world{t: t}
		clock, err := dbclock.Start(context.Background(), db.Super)
		require.NoError(t, err)
		w.dbClock = clock
		t.Cleanup(func() { require.NoError(t, clock.Close()) })
		w.sql, err = pgx.Connect(t.Context(), db.Super)
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, w.sql.Close(context.Background())) })
		w.Fleet = bubble.NewWith(t, db, bubble.Options{
			Size: daemons, Seed: 1, Log: io.Discard,
			Config: func(cfg *config.Config) {
				cfg.CAS.URL, cfg.Roles = "file://"+filepath.Join(dir, "cas"), []fsm.Role{fsm.SchedulerLeader, fsm.ReleaseCoordinator, role}
				configure(cfg)
			},
			Outside: func(n *bubble.Node, out *daemon.Outside) {
				out.Service.Before, out.Receivers = w.before, &w.inbox
				out.Admin, w.admin = n.AdminSocket()
				w.admins.Store(n.Name, w.admin)
			},
		})
		w.via = w.Nodes[0]
		w.ActiveAbove(role, 0, w.Nodes...)
		for i := range 3 {
			w.label(w.StartHost(fmt.Sprint("web", i+1)).Name, model.LabelRequest{Add: []string{rollouts.Label}})
		}
		w.set(func(*model.Settings) {})
		w.awaitPresent(3)
		test(t, w)
		_, err = rollouts.Verdict(t.Context(), w.sql)
		require.NoError(t, err)
	})
}

func (w *world) before(_ string, phase model.Phase) {
	if observe := w.observe.Load(); observe != nil {
		(*observe)(phase)
	}
	if t := w.trap.Load(); t != nil && t.phase == phase && t.reached.CompareAndSwap(false, true) {
		select {
		case <-t.resume:
		case <-w.t.Context().Done():
		}
	}
}

// holdAt requests a deployment, and blocks the coordinator just before it stores the phase. The returned function lets it continue.
func (w *world) holdAt(phase model.Phase, version string) (r model.Rollout, resume func()) {
	t := &trap{phase: phase, resume: make(chan struct{})}
	w.trap.Store(t)
	r = w.request(model.Deploy, model.RolloutRequest{Version: version})
	w.Await(fmt.Sprintf("the coordinator reaches %q", phase), t.reached.Load)
	return r, func() { close(t.resume) }
}

func (w *world) api() rollouts.Daemon {
	return rollouts.Daemon{Client: w.via.Client(), URL: "http://localhost"}
}

func (w *world) label(host string, change model.LabelRequest) {
	w.via.Call(http.MethodPost, "/v1/hosts/"+host+"/labels", change, nil)
}

// set stores the environment's basic settings, after the function change has modified them. It removes the
// protections that they omit, except for backup_first, the drill and the routes.
func (w *world) set(change func(*model.Settings)) {
	s := model.Settings{Name: production, Hosts: []string{rollouts.Label}, Listen: ":8080", Rollout: model.Policy{Watch: new(model.Duration(5 * time.Second))}}
	change(&s)
	omitted := []string{"access", "backup", "follow", "copy_of", "background"}
	w.via.Call(http.MethodPost, "/v1/environments/"+s.Name+"/settings",
		model.SettingsChange{Settings: s, Remove: omitted}, nil)
}

// release creates a release with the next version.
func (w *world) release(service string) (version string) {
	w.versions++
	version = fmt.Sprint("1.0.", w.versions)
	_, err := w.api().Release(w.t.Context(), "shop", version, service)
	require.NoError(w.t, err)
	return version
}

func (w *world) request(action model.Action, in model.RolloutRequest) (r model.Rollout) {
	w.t.Helper()
	w.via.Call(http.MethodPost, envPath+"/"+string(action), in, &r)
	return r
}

// refusal returns the error of a request that must be refused.
func (w *world) refusal(path string, in any) string {
	w.t.Helper()
	err := w.api().Post(w.t.Context(), path, in, nil)
	require.Error(w.t, err)
	return err.Error()
}

// ends waits until a rollout finishes, and requires that it finishes in the given state.
func (w *world) ends(r model.Rollout, state model.State) (now model.Rollout) {
	w.t.Helper()
	w.Await("the rollout ends", func() bool {
		// Poll the table and not the API route, which reads the whole environment and would double the database's work.
		if w.count(`SELECT count(*) FROM forge.rollouts WHERE id = $1 AND state IN ('waiting', 'running')`, r.ID) > 0 {
			return false
		}
		now = model.Rollout{}
		_, err := w.via.Ask(w.t.Context(), http.MethodGet, "/v1/rollouts/"+r.ID, nil, nil, &now)
		return err == nil && now.State.Final()
	})
	require.Equal(w.t, state, now.State, now.Reason)
	return now
}

// try releases a service and deploys it; the rollout must finish in the given state.
func (w *world) try(service string, state model.State) model.Rollout {
	w.t.Helper()
	return w.ends(w.request(model.Deploy, model.RolloutRequest{Version: w.release(service)}), state)
}

// deploy makes a new good version live on all hosts.
func (w *world) deploy() (version string) {
	w.t.Helper()
	version = w.try(good, model.Live).Version
	w.serve(version, w.Hosts...)
	return version
}

// serve waits until the hosts answer with a version.
func (w *world) serve(version string, hosts ...*hosttest.Host) {
	w.t.Helper()
	for _, h := range hosts {
		w.Await(h.Name+" serves "+version, func() bool { status, got := h.Request(production); return status == http.StatusOK && got == version })
	}
}

// runOnly waits until every host runs only processes of the given versions.
func (w *world) runOnly(versions ...string) {
	w.t.Helper()
	for _, h := range w.Hosts {
		w.Await(fmt.Sprintf("%s runs only %v", h.Name, versions), func() bool { return slices.Equal(h.Running(production), versions) })
	}
}

func (w *world) environment() (e model.Environment) {
	w.via.Call(http.MethodGet, envPath, nil, &e)
	return e
}

func (w *world) awaitPresent(n int) {
	w.t.Helper()
	w.Await(fmt.Sprint(n, " hosts are present"), func() bool {
		return w.count(`SELECT count(*) FROM forge.hosts h WHERE forge.host_present(h)`) == n
	})
}

// finds waits until doctor reports a finding with the given code, and returns it.
func (w *world) finds(code string) health.Finding {
	w.t.Helper()
	var found health.Finding
	w.Await("doctor finds "+code, func() bool {
		<-time.After(2 * time.Second)
		found = w.finding(code)
		return found.Code != ""
	})
	return found
}

// finding returns doctor's finding with the given code, or the zero value if there is none.
func (w *world) finding(code string) health.Finding {
	var report struct {
		Checks []struct{ Findings []health.Finding }
	}
	w.via.Call(http.MethodGet, "/v1/cluster/doctor", nil, &report)
	for _, check := range report.Checks {
		if i := slices.IndexFunc(check.Findings, func(f health.Finding) bool { return f.Code == code }); i >= 0 {
			return check.Findings[i]
		}
	}
	return health.Finding{}
}

func (w *world) count(sql string, args ...any) (n int) {
	w.t.Helper()
	require.NoError(w.t, w.sql.QueryRow(w.t.Context(), sql, args...).Scan(&n))
	return n
}

func (w *world) exec(sql string) {
	w.t.Helper()
	_, err := w.sql.Exec(w.t.Context(), sql)
	require.NoError(w.t, err)
}

// refuseDatabase takes the fleet's database away from the daemons, until the returned function is called.
func (w *world) refuseDatabase() (admit func()) {
	w.Database.Refuse(w.t)
	return func() {
		c, err := pgx.Connect(w.t.Context(), w.Database.Super)
		require.NoError(w.t, err)
		defer c.Close(context.Background())
		grant := fmt.Sprintf(`GRANT CONNECT ON DATABASE %q TO PUBLIC, %s`, w.Database.Name, migrations.AppRole)
		_, err = c.Exec(w.t.Context(), grant)
		require.NoError(w.t, err)
	}
}

// visit sends requests to every host until the returned function is called. No request may fail, and
// no response may come from a version that is not yet recorded as live.
func (w *world) visit() (stop func()) {
	c, err := pgx.Connect(w.t.Context(), w.Database.Super)
	require.NoError(w.t, err)
	var faults []string
	var visiting sync.WaitGroup
	ctx, cancel := context.WithCancel(w.t.Context())
	hosts, seen := slices.Clone(w.Hosts), map[string]bool{}
	visiting.Go(func() {
		defer c.Close(context.Background())
		for ; ctx.Err() == nil; <-time.After(20 * time.Millisecond) {
			for _, h := range hosts {
				status, version := h.Request(production)
				if status != http.StatusOK {
					faults = append(faults, fmt.Sprintf("%s answered %d", h.Name, status))
				} else if !seen[version] {
					seen[version] = true
					if tag, err := c.Exec(context.Background(), `SELECT FROM forge.rollouts WHERE state = 'live' AND version = $1`, version); err != nil || tag.RowsAffected() == 0 {
						faults = append(faults, fmt.Sprintf("%s answered from %s before that was live (%v)", h.Name, version, err))
					}
				}
			}
		}
	})
	w.t.Cleanup(visiting.Wait)
	return func() {
		w.t.Helper()
		cancel()
		visiting.Wait()
		require.NotEmpty(w.t, seen)
		require.Empty(w.t, slices.Compact(faults))
	}
}
