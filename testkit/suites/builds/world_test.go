// This file sets up a fleet in virtual time, with a forge and real Git repositories. Its agents record what each job receives.

package builds

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/artifact"
	release "github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/roles/source"
	"github.com/forgeyard/forgeyard/roles/source/model"
	"github.com/forgeyard/forgeyard/testkit/bubble"
	"github.com/forgeyard/forgeyard/testkit/internal/dbclock"
	"github.com/forgeyard/forgeyard/testkit/internal/pushes"
	"github.com/forgeyard/forgeyard/testkit/pgtest"
)

const (
	role       = fsm.SourceCoordinator
	shop       = "acme/shop"
	trunk      = "refs/heads/main"
	buildFile  = ".forgeyard.yaml"
	hookSecret = "a-hook-secret"
	maxEntries = 50 // the limit on the entries of a commit's tree
)

// releasing is a build file that creates a release on every Git ref with the right to do so. A test
// sets the job's duration through a file named "seconds".
const releasing = `
jobs:
  test: {argv: [test]}
  build: {needs: [test], argv: [build], outputs: [{name: app, path: app}]}
release:
  - {project: shop, files: [build/app], promote: staging}
`

// started records the agent, environment variables and files with which a job attempt started.
type started struct {
	agent, job string // job is the last argument of the job's command.
	env        map[string]string
	files      []string
}

// trap blocks the first coordinator that reaches a given step, as if its process were paused.
type trap struct {
	step    source.Step
	reached atomic.Bool
	resume  chan struct{}
}

type world struct {
	*bubble.Fleet
	t     *testing.T
	dir   string
	forge *gitHub
	repo  *pushes.Repo
	sql   *pgx.Conn
	via   *bubble.Node // the daemon to which the test sends its requests
	head  string       // the head commit of main
	data  string       // the data directory of the last daemon
	trap  atomic.Pointer[trap]

	mu     sync.Mutex
	starts []started
}

type options struct {
	size int
	// These may be nil.
	forge   func(*config.Forge)
	config  func(*world, *config.Config)
	outside func(*bubble.Node, *daemon.Outside)
}

// inWorld runs a test on a fleet that builds acme/shop, an empty repository. When the test ends, it checks that no commit status is still pending.
func inWorld(t *testing.T, o options, test func(*testing.T, *world)) {
	t.Parallel()
	db, dir := pgtest.New(t), t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		w := &world{t: t, dir: dir, forge: newGitHub()}
		clock, err := dbclock.Start(context.Background(), db.Super)
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, clock.Close()) })
		w.sql, err = pgx.Connect(t.Context(), db.Super)
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, w.sql.Close(context.Background())) })
		forge := config.Forge{
			Kind: config.GitHubForge, Name: "work", URL: filepath.Join(dir, "git"), APIURL: "http://api.test", Poll: 20 * time.Second,
			Token: w.secret("token", gitHubToken), Secret: w.secret("hook", hookSecret),
		}
		if o.forge != nil {
			o.forge(&forge)
		}
		w.Fleet = bubble.NewWith(t, db, bubble.Options{
			Size: max(o.size, 1), Seed: 1, Log: io.Discard,
			Config: func(cfg *config.Config) {
				cfg.CAS.URL, cfg.API.PublicURL, cfg.Source.Forges = "file://"+filepath.Join(dir, "cas"), "https://ci.test", []config.Forge{forge}
				cfg.Roles = []fsm.Role{fsm.SchedulerLeader, fsm.ReleaseCoordinator, role}
				if w.data = cfg.DataDir; o.config != nil {
					o.config(w, cfg)
				}
			},
			Outside: func(n *bubble.Node, out *daemon.Outside) {
				out.Source = source.Options{Transport: w.forge, At: w.at, Limits: artifact.Limits{Entries: maxEntries}}
				if o.outside != nil {
					o.outside(n, out)
				}
			},
		})
		w.via = w.Nodes[0]
		w.ActiveAbove(role, 0, w.Nodes...)
		w.repo = w.add(shop)
		test(t, w)
		w.Await("no status is pending", func() bool {
			return w.forge.pending() == nil && w.count(`SELECT count(*) FROM forge.statuses WHERE sent <> version OR state = 'pending'`) == 0
		})
		require.Zero(t, w.count(`SELECT count(*) - count(DISTINCT split_part(idempotency_key, ':', 2)) FROM forge.runs WHERE submitted_by LIKE 'repository:%'`), "a build has two runs")
	})
}

func (w *world) secret(name, value string) config.SecretRef {
	path := filepath.Join(w.dir, name)
	require.NoError(w.t, os.MkdirAll(filepath.Dir(path), 0o700))
	require.NoError(w.t, os.WriteFile(path, []byte(value+"\n"), 0o600))
	return config.SecretRef{Source: config.FromFile, Name: path}
}

func (w *world) at(step source.Step) {
	if t := w.trap.Load(); t != nil && t.step == step && t.reached.CompareAndSwap(false, true) {
		<-t.resume
	}
}

func (w *world) newRepo(name string) *pushes.Repo {
	return pushes.NewRepo(w.t, filepath.Join(w.dir, "git", name+".git"))
}

// add makes an empty repository, adds it, and waits for the first poll.
func (w *world) add(name string) *pushes.Repo {
	repo := w.newRepo(name)
	w.via.Call(http.MethodPost, "/v1/repositories", model.AddRequest{Forge: "work", Name: name}, nil)
	w.Await("the first poll", func() bool { return w.repository(name).PolledAt != nil })
	return repo
}

func (w *world) repository(name string) (r model.Repository) {
	w.via.Call(http.MethodGet, "/v1/repositories/"+name, nil, &r)
	return r
}

func (w *world) grant(rights model.RightsRequest) {
	w.via.Call(http.MethodPost, "/v1/repositories/"+shop, rights, nil)
}

func (w *world) grantReleases(refs ...model.RefPattern) {
	var rights []model.ReleaseRight
	for _, r := range refs {
		rights = append(rights, model.ReleaseRight{Refs: r, Project: "shop", Channel: "staging"})
	}
	w.grant(model.RightsRequest{Releases: &rights})
}

// agent starts an agent with fake jobs. Each job records its variables and files, waits, and writes the output "app". The job named "fail" fails.
func (w *world) agent(name string, change func(*runner.AgentConfig)) *bubble.Agent {
	return w.StartAgentWith(name, 8, runner.ExecutorFunc(func(ctx context.Context, task runner.Task, _ io.Writer) runner.Exit {
		s := started{agent: name, job: task.Steps[0].Argv[len(task.Steps[0].Argv)-1], env: task.Env}
		_ = filepath.WalkDir(task.Dir, func(path string, e os.DirEntry, err error) error {
			if err == nil && !e.IsDir() {
				s.files = append(s.files, strings.TrimPrefix(path, task.Dir+"/"))
			}
			return err
		})
		w.mu.Lock()
		w.starts = append(w.starts, s)
		w.mu.Unlock()
		text, _ := os.ReadFile(filepath.Join(task.Dir, "seconds"))
		pause, _ := time.ParseDuration(string(text) + "s")
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return runner.Exit{}
		}
		if task.Steps[0].Argv[0] == "fail" {
			return runner.Exit{Code: new(1)}
		}
		return runner.Exit{Code: new(0), Err: os.WriteFile(filepath.Join(task.Dir, "app"), []byte(task.Env["FORGEYARD_COMMIT"]), 0o600)}
	}), change)
}

// startsOf returns the attempts of a build's jobs.
func (w *world) startsOf(b model.Build) []started {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(w.starts), func(s started) bool {
		return s.env["FORGEYARD_BUILD"] != fmt.Sprint(b.Number) || s.env["FORGEYARD_REPO"] != b.Repository
	})
}

// hook sends a webhook as GitHub signs it, and returns the answer's status.
func (w *world) hook(name, secret string) int {
	mac := hmac.New(sha256.New, []byte(secret))
	mac.Write([]byte(`{}`))
	status, _ := w.via.Ask(w.t.Context(), http.MethodPost, "/v1/repository-hooks/"+name, http.Header{"X-Hub-Signature-256": {fmt.Sprintf("sha256=%x", mac.Sum(nil))}}, struct{}{}, nil)
	return status
}

// push commits on top of main's head and sends the webhook.
func (w *world) push(ref string, files pushes.Files) string {
	commit := w.repo.Commit(ref, w.head, files)
	if ref == trunk {
		w.head = commit
	}
	require.Equal(w.t, http.StatusAccepted, w.hook(shop, hookSecret))
	return commit
}

// openPull opens a pull request for the branch. If one already exists, openPull gives it a new commit.
func (w *world) openPull(branch string, fork bool, files pushes.Files) (commit string) {
	w.forge.with(func() {
		i := slices.IndexFunc(w.forge.pulls, func(p pull) bool { return p.branch == branch })
		if i < 0 {
			i, w.forge.pulls = len(w.forge.pulls), append(w.forge.pulls, pull{number: len(w.forge.pulls) + 1, branch: branch, fork: fork})
		}
		commit = w.repo.Commit(string(model.PullRef(int64(i+1))), w.head, files)
		w.forge.pulls[i].commit = commit
	})
	w.hook(shop, hookSecret)
	return commit
}

// builds returns all builds of a commit, newest first.
func (w *world) builds(commit string) []model.Build {
	var l model.BuildList
	w.via.Call(http.MethodGet, "/v1/builds?limit=500", nil, &l)
	return slices.DeleteFunc(l.Builds, func(b model.Build) bool { return b.Commit != commit })
}

// reaches waits until the commit's newest build is in the given state, and fails the test if it ends in another.
func (w *world) reaches(commit string, state model.State) (b model.Build) {
	w.t.Helper()
	w.Await(fmt.Sprintf("the build of %.7s is %s", commit, state), func() bool {
		b = append(w.builds(commit), model.Build{State: model.Pending})[0]
		return b.ID != "" && b.State == state || b.State.Final()
	})
	require.Equal(w.t, state, b.State, b.Reason)
	return b
}

// shows waits until the named commit status at the forge has the given state, and returns that status.
func (w *world) shows(commit, context string, state model.StatusState) commitStatus {
	w.t.Helper()
	w.Await(fmt.Sprintf("%s of %.7s is %s", context, commit, state), func() bool { return w.forge.status(commit, context).State == string(state) })
	return w.forge.status(commit, context)
}

func (w *world) why(ref string) (e model.Explanation) {
	w.via.Call(http.MethodGet, "/v1/refs/why?"+url.Values{"repository": {shop}, "ref": {ref}}.Encode(), nil, &e)
	return e
}

func (w *world) act(b model.Build, verb string) (after model.Build) {
	w.t.Helper()
	w.via.Call(http.MethodPost, "/v1/builds/"+b.ID+"/"+verb, nil, &after)
	return after
}

// staging waits until no promotion is being published, and returns the history of the channel shop/staging.
func (w *world) staging() (h release.History) {
	w.Await("the channel is at rest", func() bool {
		return w.count(`SELECT count(*) FROM forge.promotions WHERE state IN ('Approved', 'Promoting')`) == 0
	})
	w.via.Call(http.MethodGet, "/v1/channels/shop/staging", nil, &h)
	return h
}

func (w *world) count(sql string, args ...any) (n int) {
	w.t.Helper()
	require.NoError(w.t, w.sql.QueryRow(w.t.Context(), sql, args...).Scan(&n))
	return n
}
