// This file runs the recipes' operations on simulated hosts, and kills them after each of their requests.

package services

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
	"github.com/forgeyard/forgeyard/roles/service/hosttest"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

const blog, blogCopy, blogDatabase, blogQueue = "blog/live", "blog/trial", "db/live", "redis/live"

// kitchen is a folder with the recipes' files of a blog, which runs on one host.
//
// Simulated hosts have neither psql nor redis-cli, so those commands succeed. What they do to real
// servers is tested in recipes_test.go.
type kitchen struct {
	*pipeline
	t    *testing.T
	dir  string
	host *hosttest.Host

	counting sync.Mutex
}

func (w *world) newKitchen() *kitchen {
	k := &kitchen{pipeline: &pipeline{w: w, admin: true}, t: w.t, dir: w.t.TempDir(), host: w.Hosts[0]}
	w.writeSecretKey()
	w.label(k.host.Name, model.LabelRequest{Add: []string{"blog"}})
	k.put("backup.env", "RESTIC_PASSWORD=restic-password\nAWS_ACCESS_KEY_ID=key-id\nAWS_SECRET_ACCESS_KEY=secret-key\n")
	k.put("live.yaml", "name: "+blog+"\nhosts: [blog]\nlisten: 8090\nrollout: {watch: 0s}\nuses: {db: "+blogDatabase+"}\n"+k.backup())
	k.exits(0, "", "env", "set", k.path("live.yaml"))
	k.host.OnBefore(func(environment, version string) {
		for _, volume := range []string{k.volume(environment, "uploads"), k.volume("db/"+filepath.Base(environment), "rows")} {
			assert.NoError(w.t, os.WriteFile(filepath.Join(volume, "schema"), []byte(version), 0o600))
		}
	})
	return k
}

func (k *kitchen) backup() string {
	return "backup: {repository: 'rest:" + k.t.TempDir() + "', secrets: [RESTIC_PASSWORD, AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY]}\n"
}

func (k *kitchen) path(name string) string { return filepath.Join(k.dir, name) }

func (k *kitchen) put(name, text string) {
	require.NoError(k.t, os.WriteFile(k.path(name), []byte(text), 0o600))
}

func (k *kitchen) text(file string) string {
	text, err := os.ReadFile(file)
	require.NoError(k.t, err)
	return strings.TrimSpace(string(text))
}

func (k *kitchen) volume(environment, name string) string {
	return filepath.Join(k.host.Dir(), "environments", environment, "volumes", name)
}

func (k *kitchen) status(environment string) (e model.Environment) {
	k.w.via.Call(http.MethodGet, "/v1/environments/"+environment, nil, &e)
	return e
}

func (k *kitchen) RoundTrip(r *http.Request) (*http.Response, error) {
	if strings.HasSuffix(r.URL.Path, "/exec") {
		var in model.ExecRequest
		assert.NoError(k.t, json.NewDecoder(r.Body).Decode(&in))
		if in.Run[0] != "sh" {
			in.Run = []string{"true"}
		}
		body, _ := json.Marshal(in)
		r = r.Clone(r.Context())
		r.Body, r.GetBody, r.ContentLength = io.NopCloser(bytes.NewReader(body)), nil, int64(len(body))
	}
	return k.pipeline.RoundTrip(r)
}

// cook runs forgeyard recipe. If killAfter is above 0, it kills the command when the daemon has answered that many changing requests.
func (k *kitchen) cook(killAfter int, args ...string) (code int, out string) {
	ctx, kill := context.WithCancel(k.t.Context())
	defer kill()
	k.answered = func(r *http.Request) error {
		k.counting.Lock()
		defer k.counting.Unlock()
		if r.Method == http.MethodPost && !strings.HasSuffix(r.URL.Path, "/input") {
			if killAfter--; killAfter == 0 {
				kill()
			}
		}
		return ctx.Err()
	}
	defer func() { k.answered = nil }()
	var text bytes.Buffer
	args = slices.Concat([]string{"recipe"}, args, []string{"--endpoint", "http://" + k.w.Nodes[0].Name})
	code = cli.Run(ctx, cli.IO{In: strings.NewReader(""), Out: &text, Err: &text}, cli.Deps{Transport: k}, args)
	k.t.Logf("forgeyard recipe %s: %d\n%s", args[1], code, &text)
	return code, text.String()
}

func (k *kitchen) cooks(want int, args ...string) string {
	k.t.Helper()
	code, out := k.cook(0, args...)
	require.Equal(k.t, want, code, out)
	return out
}

// survives kills a command after its n-th changing request, and repeats it. It returns false if the command has finished with fewer requests.
func (k *kitchen) survives(n int, args ...string) bool {
	k.t.Helper()
	code, out := k.cook(n, args...)
	if code == 0 {
		require.Greater(k.t, n, 1, "the command was never killed")
		return false
	}
	require.Equal(k.t, cli.ExitInterrupted, code, out)
	k.cooks(0, args...)
	return true
}

// writeServer writes a recipe with a simulated server, and returns the command that installs it.
func (k *kitchen) writeServer(kind, environment string, port int) []string {
	dir, secret := strings.Replace(environment, "/", "-", 1), map[string]string{"postgres": "POSTGRES_PASSWORD", "redis": "REDISCLI_AUTH"}[kind]
	write := []string{kind, environment, "--app", blog, "--label", "blog", "--port", fmt.Sprint(port)}
	k.cooks(0, append(write, "--backups", "none", "--dir", k.path(dir))...)
	k.put(dir+"/service.yaml", "image: registry.test/"+kind+":1\nport: 1\nsecrets: ["+secret+"]\n"+
		strings.Replace(dumping, "{rows: rows, dumps: dumps}", "{rows: /rows, dumps: /dumps}", 1))
	appendTo(k.t, k.path(dir+"/environment.yaml"), "rollout: {watch: 0s}\n"+k.backup())
	return []string{"install", "--dir", k.path(dir), "--app", blog, k.path("backup.env")}
}

func (k *kitchen) shipBlog(version string) {
	k.put("service.yaml", "run: [serve, reject=MODE]\nbefore: [true]\nsecrets: [DATABASE_URL]\nvolumes: {uploads: uploads}"+probed+"\n# "+version)
	k.exits(0, "", "ship", blog, "--service", k.path("service.yaml"), "--version", version)
}

func (k *kitchen) startBlog() {
	k.cooks(0, k.writeServer("postgres", blogDatabase, 5432)...)
	k.shipBlog("1")
}

// writeCopy starts the whole blog with a row and a waiting job, backs it up, and writes the staging recipe.
func (k *kitchen) writeCopy() (refill, remove []string) {
	k.startBlog()
	k.cooks(0, k.writeServer("redis", blogQueue, 6379)...)
	for _, name := range []string{blogDatabase, blogQueue} {
		require.NoError(k.t, os.WriteFile(filepath.Join(k.volume(name, "rows"), "first"), nil, 0o600))
		k.exits(0, "", "env", "backup", name)
	}
	k.exits(0, "", "env", "backup", blog, "--init", "--secrets", k.path("backup.env"))
	k.cooks(0, "staging", blogCopy, "--from", k.path("live.yaml"), "--dir", k.path("trial"))
	return []string{"refill", blogCopy, "--dir", k.path("trial")}, []string{"remove", blogCopy, "--dir", k.path("trial")}
}

// requireCopy checks that the copy serves a version on production's rows, with its migration and its own database.
func (k *kitchen) requireCopy(version string) {
	k.t.Helper()
	require.Equal(k.t, []string{version}, k.host.Running(blogCopy))
	require.FileExists(k.t, filepath.Join(k.volume("db/trial", "rows"), "first"))
	require.Equal(k.t, version, k.text(filepath.Join(k.volume("db/trial", "rows"), "schema")))
	require.Equal(k.t, version, k.text(filepath.Join(k.volume(blogCopy, "uploads"), "schema")))
	k.requireURL(blogCopy, "DATABASE_URL", "postgres://postgres:%s@db:5433/postgres", "trial/secrets/db-trial.password")
}

func (k *kitchen) requireURL(environment, variable, format, passwordFile string) {
	k.t.Helper()
	require.Equal(k.t, []string{fmt.Sprintf(format, k.text(k.path(passwordFile)))}, k.host.Variables(environment, variable))
}

func TestRefillMigratesOlderDataAndEmptiesRedis(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		k := w.newKitchen()
		refill, _ := k.writeCopy()
		k.shipBlog("2")
		k.cooks(0, refill...)
		k.requireCopy("2")
		require.True(t, k.host.HasRun("db/trial", "revoke-passwords"))
		require.True(t, k.host.HasRun("redis/trial", "empty"))
		require.NoFileExists(t, filepath.Join(k.volume("redis/trial", "rows"), "first"))

		out := k.cooks(0, append(refill, "--with-redis")...)
		require.FileExists(t, filepath.Join(k.volume("redis/trial", "rows"), "first"))
		require.False(t, k.host.HasRun("redis/trial", "empty"))
		require.Contains(t, out, k.status(blogDatabase).Data.Backup.Last.Summary())
		require.LessOrEqual(t, strings.Count(out, "\n"), 8)

		t.Log("a copy that fails names the variables that it lacks")
		k.exits(0, "", "env", "var", "set", blog, "PUBLIC_URL=https://blog.example.org")
		appendTo(t, k.path("trial/blog-trial.yaml"), "env: {MODE: wrong}")
		out = k.cooks(1, refill...)
		require.Contains(t, out, "reject=MODE")
		require.Contains(t, out, " "+blogCopy+" PUBLIC_URL=VALUE\n")

		t.Log("a checkout without the recipe's folder removes the copies")
		k.cooks(1, "remove", blog)
		require.Contains(t, k.cooks(0, "remove", blogCopy), "db/trial")
		require.NotContains(t, k.exits(0, blogDatabase, "env", "list")+k.exits(0, "", "secret", "list"), "trial")
	})
}

func TestRepeatedInstallBacksUpBeforeItTakesANewImage(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		k := w.newKitchen()
		k.startBlog()
		install, first := []string{"install", "--dir", k.path("db-live"), "--app", blog}, k.status(blogDatabase)
		k.put("db-live/secrets/password", "from-another-checkout")
		k.cooks(0, install...)
		require.Equal(t, first.Live.ID, k.status(blogDatabase).Live.ID)
		require.Equal(t, first.Data.Backup.Last, k.status(blogDatabase).Data.Backup.Last)
		require.Empty(t, k.status(blog).NewerSecrets)

		moveTag := func(digit string) string {
			k.host.MoveTag("registry.test/postgres:1", "sha256:"+strings.Repeat(digit, 64))
			return "sha256:" + strings.Repeat(digit, 64)
		}
		digest := moveTag("1")
		k.cooks(0, install...)
		require.Equal(t, []string{digest}, k.host.Variables(blogDatabase, "IMAGE_DIGEST"))
		last := k.status(blogDatabase).Data.Backup.Last
		require.NotEqual(t, first.Data.Backup.Last.ID, last.ID)
		require.Equal(t, first.Live.Version, last.Version)

		t.Log("without a backup, the server keeps its image until the user insists")
		k.exits(0, "", "secret", "set", "RESTIC_PASSWORD", "--env", blogDatabase, "--backup-keys",
			"--from-file", w.fileWith("a wrong password"))
		next := moveTag("2")
		require.Contains(t, k.cooks(1, install...), "install.sh --skip-backup\n")
		require.Equal(t, []string{digest}, k.host.Variables(blogDatabase, "IMAGE_DIGEST"))
		k.cooks(0, append(install, "--skip-backup")...)
		require.Equal(t, []string{next}, k.host.Variables(blogDatabase, "IMAGE_DIGEST"))
	})
}

func TestInstallStartsOneServerAmongSeveralHostsBesideItsApplication(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		k, beside := w.newKitchen(), w.Hosts[1].Name
		w.label(beside, model.LabelRequest{Add: []string{"blog"}})
		k.exits(0, "", "env", "home", blog, beside, "--yes")
		k.cooks(0, k.writeServer("postgres", blogDatabase, 5432)...)
		server := k.status(blogDatabase)
		require.Equal(t, beside, server.Data.Home)
		require.Len(t, server.Hosts, 1)
		require.NoDirExists(t, k.volume(blogDatabase, "rows"))
	})
}

func TestInstallRefusesToCutAnApplicationOffFromItsServer(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		k := w.newKitchen()
		k.startBlog()
		before := k.status(blogDatabase).Settings
		k.exits(0, "", "env", "set", w.fileWith("{name: wiki/live, hosts: [blog], listen: ':8090'}"))
		require.Contains(t, k.cooks(1, "install", "--dir", k.path("db-live"), "--app", "wiki/live"), "is installed already")

		const file = "db-live/environment.yaml"
		k.put(file, strings.Replace(k.text(k.path(file)), "private:5432", "private:5433", 1))
		require.Contains(t, k.cooks(1, "install", "--dir", k.path("db-live"), "--app", blog), "another port than 5432")
		require.Equal(t, before, k.status(blogDatabase).Settings)

		t.Log("the advice leads past the refusal")
		k.exits(0, "", "secret", "set", "DATABASE_URL", "--env", blog, "--from-file", w.fileWith("postgres://postgres:password@db:5433/postgres"))
		k.exits(0, "", "env", "set", k.path(file), "--keep-protections")
		k.cooks(0, "install", "--dir", k.path("db-live"), "--app", blog)
		require.Equal(t, "private:5433", k.status(blogDatabase).Settings.Listen)
	})
}

func TestInstallFinishesAfterAnInterruptionAtAnyStep(t *testing.T) {
	sample.Long(t)
	t.Parallel()
	for n, killed := 1, true; killed && !t.Failed(); n++ {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			runWorld(t, 1, func(*config.Config) {}, func(t *testing.T, w *world) {
				k := w.newKitchen()
				k.survives(n, k.writeServer("postgres", blogDatabase, 5432)...)
				k.shipBlog("1")
				killed = k.survives(n, k.writeServer("redis", blogQueue, 6379)...) // It sends more requests than PostgreSQL's.
				k.requireURL(blog, "DATABASE_URL", "postgres://postgres:%s@db:5432/postgres", "db-live/secrets/password")
				k.requireURL(blog, "REDIS_URL", "redis://:%s@redis:6379/0", "redis-live/secrets/password")
				k.requireURL(blogDatabase, "POSTGRES_PASSWORD", "%s", "db-live/secrets/password")
				k.requireURL(blogQueue, "REDISCLI_AUTH", "%s", "redis-live/secrets/password")
				require.Equal(t, []string{"6379"}, k.host.Variables(blog, "REDIS_PORT"))
				require.Equal(t, 1, strings.Count(k.text(k.path("live.yaml")), blogQueue))
				for _, name := range []string{blogDatabase, blogQueue} {
					require.NotNil(t, k.status(name).Data.Backup.Last, name)
				}
			})
		})
	}
}

func TestRefillAndRemoveFinishAfterAnInterruptionAtAnyStep(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		k := w.newKitchen()
		refill, remove := k.writeCopy()
		k.shipBlog("2")
		originals := func() []string {
			return []string{k.status(blog).Live.ID, k.status(blogDatabase).Live.ID, k.status(blogQueue).Live.ID}
		}
		before := originals()
		// The first refill creates the copies, and the second replaces them, which takes the most requests.
		for n, killed, removalKilled := 1, true, true; killed; n++ {
			if removalKilled {
				k.survives(n, refill...)
				k.requireCopy("2")
			}
			killed = k.survives(n, refill...)
			k.requireCopy("2")
			if removalKilled {
				removalKilled = k.survives(n, remove...)
				require.NotContains(t, k.exits(0, "", "env", "list")+k.exits(0, "", "secret", "list"), "trial")
			}
		}
		require.Equal(t, before, originals())
	})
}

func TestEachStepOfARefillOutlastsItsCoordinatorAndItsCaller(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		k := w.newKitchen()
		refill, _ := k.writeCopy()
		k.shipBlog("2")
		k.cooks(0, refill...)
		const rolloutsSQL = `SELECT count(*) FROM forge.rollouts WHERE environment LIKE '%/trial'`
		var phases []model.Phase
		w.observe.Store(new(func(p model.Phase) {
			if strings.HasPrefix(string(p), "preview ") { // Only one worker takes these.
				phases = append(phases, p)
			}
		}))
		before := w.count(rolloutsSQL)
		k.cooks(0, refill...)
		each := w.count(rolloutsSQL) - before
		w.observe.Store(nil)
		require.Greater(t, len(phases), 20)
		for _, phase := range phases {
			held := &trap{phase: phase, resume: make(chan struct{})}
			w.trap.Store(held)
			before := w.count(rolloutsSQL)
			ctx, leave := context.WithCancel(t.Context())
			left := make(chan struct{})
			go func() {
				defer close(left)
				k.try(ctx, slices.Concat([]string{"recipe"}, refill)...)
			}()
			w.Await(string(phase), held.reached.Load)
			leave()
			<-left
			time.AfterFunc(time.Millisecond, func() { close(held.resume) })
			w.Nodes[0].Kill()
			require.NoError(t, w.Nodes[0].Start(daemon.Start{}))
			var state model.StagingCopy
			w.Await("the refill ends", func() bool {
				w.via.Call(http.MethodGet, "/v1/environments/"+blogCopy+"/copy", nil, &state)
				return state.IsAtRest()
			})
			require.Empty(t, state.Failure, phase)
			require.Equal(t, each, w.count(rolloutsSQL)-before, phase)
			k.requireCopy("2")
		}
	})
}

func TestRefillNeedsThePermissionsForEachCopyAndItsOriginal(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		k := w.newKitchen()
		refill, _ := k.writeCopy()
		k.cooks(0, refill...)
		ask := func(p *pipeline, verb, body string) string {
			url := "http://" + w.Nodes[0].Name + "/v1/environments/" + blogCopy + "/copy/" + verb
			answer, err := (&http.Client{Transport: p}).Post(url, "application/json", strings.NewReader(body))
			require.NoError(t, err)
			defer answer.Body.Close()
			text, _ := io.ReadAll(answer.Body)
			return string(text)
		}
		scoped := w.withToken("trial", "--permission", "env.read,env.exec:blog/trial,env.deploy:blog/trial",
			"--permission", "env.manage:blog/trial,env.exec:db/trial,env.deploy:db/trial")
		const both = `{"copies": [{"name": "db/trial"}, {"name": "blog/trial"}]}`
		require.Contains(t, ask(scoped, "refill", both), "env.exec for "+blogDatabase)
		require.Contains(t, ask(scoped, "delete", `{"copies": ["db/live", "blog/trial"]}`), "env.manage for db/live")
		require.Contains(t, ask(k.pipeline, "delete", `{"copies": ["db/live", "blog/trial"]}`), "not a staging copy")
		require.Contains(t, ask(k.pipeline, "refill", strings.Replace(both, "db/trial", blogDatabase, 1)),
			"not a staging copy")
		k.requireCopy("1")
	})
}

func TestPasswordChangeFinishesAfterAnInterruptionAtAnyStep(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		k := w.newKitchen()
		k.startBlog()
		change := []string{"password", blogDatabase, "--dir", k.path("db-live")}
		require.Contains(t, k.cooks(1, change...), "--replace-url\n", "the simulated application has no sh")
		k.cooks(cli.ExitRefused, append(change, "--replace-url")...)
		require.Empty(t, k.status(blog).NewerSecrets)
		for n, killed := 1, true; killed; n++ {
			old := k.text(k.path("db-live/secrets/password"))
			killed = k.survives(n, append(change, "--replace-url", "--yes")...)
			require.NotEqual(t, old, k.text(k.path("db-live/secrets/password")))
			require.NoFileExists(t, k.path("db-live/secrets/password.new"))
			k.requireURL(blog, "DATABASE_URL", "postgres://postgres:%s@db:5432/postgres", "db-live/secrets/password")
			k.requireURL(blogDatabase, "POSTGRES_PASSWORD", "%s", "db-live/secrets/password")
		}
	})
}

func TestFirstInstallKeepsTheURLThatAnApplicationHas(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		k := w.newKitchen()
		w.piping("postgres://db.example.org/blog").exits(0, "", "secret", "set", "DATABASE_URL", "--env", blog)
		install := k.writeServer("postgres", blogDatabase, 5432)
		before := k.exits(0, "DATABASE_URL", "secret", "list", "-o", "json")
		require.Contains(t, k.cooks(1, install...), "--replace-url")
		require.Equal(t, before, k.exits(0, "", "secret", "list", "-o", "json"))
		require.Contains(t, k.cooks(0, append(install, "--replace-url")...), "replacing the secret DATABASE_URL")
		require.NoFileExists(t, k.path("db-live/secrets/storing-url"))
		k.cooks(0, install...)
	})
}
