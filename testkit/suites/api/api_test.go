// This file starts the fleet and checks that every route was called.

package api

import (
	"context"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/deploy/deploytest"
	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/testkit/bubble"
	"github.com/forgeyard/forgeyard/testkit/internal/dbclock"
	"github.com/forgeyard/forgeyard/testkit/pgtest"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// areas lists the functions that exercise the API's routes, in the order in which they run. Cover a new route in one of them, or add a function.
var areas = []func(*world){askPreviews, askRuns, askAgents, askReleases, askBuilds, askDeployments, askEnvironments,
	askSecrets, askDomains, askBeyondScopes, askDiagnosis, askAdministration}

// onlyRefused lists the routes that cannot succeed in this test fleet. Only their error responses are validated.
var onlyRefused = map[string]string{
	"POST /v1/previews/{project}/{name}":                 "it needs a template; the services' suite has the rest",
	"POST /v1/previews/{project}/{name}/delete":          "it needs a template; the services' suite has the rest",
	"POST /v1/environments/{project}/{name}/copy/refill": "it needs backups; the services' suite has the rest",

	"GET /v1/login":                     "a sign-in provider",
	"POST /v1/login":                    "a sign-in provider",
	"POST /v1/logout":                   "a sign-in provider",
	"POST /v1/notifications/test":       "a receiver",
	"POST /v1/builds/{id}/approve":      "a fork's pull request",
	"POST /v1/cluster/recover/database": "a database that was restored from a backup",
	"POST /v1/fleet-backup":             "restic and a bucket",
	"POST /v1/fleet-backup/folder":      "restic and a bucket",
	"POST /v1/fleet-backup/settings":    "restic and a bucket",
	"POST /v1/promotions/{id}/abandon":  "a publisher that hangs",
	"POST /v1/promotions/{id}/retry":    "a publisher that fails",
	"POST /v1/deployments/{id}/pause":   "daemons that can replace their binary",
	"POST /v1/deployments/{id}/resume":  "daemons that can replace their binary",
}

type world struct {
	*bubble.Fleet
	t     *testing.T
	ctx   context.Context
	dir   string
	api   *client.Client // a client of the first daemon's API
	admin *client.Client // a client of its administration socket, which counts as another caller and has admin rights
	run   string         // the ID of a run that has succeeded with the output "app"
}

func TestEveryRouteAnswersAsDocumented(t *testing.T) {
	sample.Long(t)
	db, dir := pgtest.New(t), t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		clock, err := dbclock.Start(context.Background(), db.Super)
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, clock.Close()) })
		w, sockets := &world{t: t, ctx: t.Context(), dir: dir}, map[*bubble.Node]*http.Client{}
		w.Fleet = bubble.NewWith(t, db, bubble.Options{
			Size: 3, Seed: 1, Log: io.Discard, Config: w.configure,
			Outside: func(n *bubble.Node, out *daemon.Outside) { out.Admin, sockets[n] = n.AdminSocket() },
		})
		for _, role := range []fsm.Role{fsm.SchedulerLeader, fsm.ReleaseCoordinator, fsm.DeploymentCoordinator, fsm.SourceCoordinator} {
			w.ActiveAbove(role, 0, w.Nodes...)
		}
		w.StartAgent("agent", 2, executor)
		connect := func(rt http.RoundTripper) *client.Client {
			return must(client.NewWithTransport([]string{"http://localhost"}, rt))(w)
		}
		first := w.Nodes[0]
		c := newChecker(t, must(connect(first.Client().Transport).OpenAPI(w.ctx))(w))
		w.admin = connect(checked{c, sockets[first].Transport})
		w.api = connect(checked{c, w.scoped(c, first.Client().Transport)})
		for _, ask := range areas {
			ask(w)
		}
		for route, status := range c.status {
			if assert.NotZero(t, status, "%s was not asked: add a call to one of the areas", route) && onlyRefused[route] == "" {
				assert.Less(t, status, 300, "%s was only refused", route)
			}
		}
	})
}

func (w *world) configure(cfg *config.Config) {
	cfg.CAS.URL = "file://" + filepath.Join(w.dir, "cas")
	cfg.Deploy.Allow, cfg.Deploy.ExpectedFleetSize = append(deploytest.Allow(), "docs.catalog"), 3
	cfg.Source.Forges = []config.Forge{{Kind: config.GitForge, Name: "work", URL: filepath.Join(w.dir, "git"), Poll: 20 * time.Second}}
}

var executor = runner.ExecutorFunc(execute)

// execute is a fake job executor that logs one line and creates the file "app". If the job's command
// is "wait", it instead blocks until it is cancelled.
func execute(ctx context.Context, task runner.Task, log io.Writer) runner.Exit {
	if task.Steps[0].Argv[0] == "wait" {
		<-ctx.Done()
		return runner.Exit{}
	}
	_, _ = io.WriteString(log, "hello\n") // The error is ignored, because the test reads the log back.
	return runner.Exit{Code: new(0), Err: os.WriteFile(filepath.Join(task.Dir, "app"), []byte("app"), 0o600)}
}

// must returns the answer of a call that has to succeed: must(w.api.Agents(w.ctx))(w).
func must[T any](doc T, err error) func(*world) T {
	return func(w *world) T {
		w.t.Helper()
		assert.NoError(w.t, err)
		return doc
	}
}

// ok asserts that a call returned no error, and discards its result.
func (w *world) ok(_ any, err error) {
	w.t.Helper()
	assert.NoError(w.t, err)
}

// refused asserts that a daemon has refused a call.
func (w *world) refused(_ any, err error) {
	w.t.Helper()
	var refusal *client.Error
	if assert.ErrorAs(w.t, err, &refusal) {
		assert.Equal(w.t, 4, refusal.Status/100, err.Error())
	}
}
