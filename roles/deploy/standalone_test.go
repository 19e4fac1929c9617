// These tests use a standalone daemon to check the command line, bad input, and the constraints in PostgreSQL.

package deploy_test

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
	"github.com/forgeyard/forgeyard/roles/deploy/deploytest"
	"github.com/forgeyard/forgeyard/roles/deploy/model"
	"github.com/forgeyard/forgeyard/testkit/pgtest"
)

const (
	aRun       = `{"name":"r","jobs":[{"name":"j","argv":["true"]}]}`
	hookSecret = "s3cret"
)

type outcome struct {
	t    testing.TB
	code int
	text string // stdout and stderr
}

func runCLI(t testing.TB, endpoint, line string) outcome {
	var out bytes.Buffer
	code := cli.Run(t.Context(), cli.IO{In: strings.NewReader(""), Out: &out, Err: &out}, cli.Deps{}, append(strings.Fields(line), "--endpoint", endpoint))
	return outcome{t, code, out.String()}
}

func (o outcome) succeeded() string { return o.exited(cli.ExitOK) }

func (o outcome) exited(code int) string {
	o.t.Helper()
	require.Equal(o.t, code, o.code, o.text)
	return o.text
}

type standalone struct {
	api
	db     *pgtest.Database
	dir    string
	socket string
	daemon *daemon.Daemon
	host   daemon.Host
}

func newStandalone(t *testing.T, moreConfig string) *standalone {
	t.Parallel()
	dir, err := os.MkdirTemp("", "deploy") // The path must be short enough for a Unix socket.
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, os.RemoveAll(dir)) })
	s := &standalone{api: api{t: t, client: func() *http.Client { return http.DefaultClient }}, db: pgtest.New(t), dir: dir}
	loaded, err := config.Load(config.Options{File: s.write("forgeyard.ron", fmt.Sprintf(`(
		data_dir: %q, cas: (url: %q), postgres: (owner: %q, app: %q), %s
		deploy: (allow: ["admission.", "hook.", "docs.catalog"], hook_keys: {"push": File(%q)}),
		release: (publishers: [Directory(name: "site", path: %q)]))`,
		dir, "file://"+s.path("cas"), s.db.Owner, s.db.App, moreConfig, s.write("secret", hookSecret+"\n"), s.path("site")))})
	require.NoError(t, err)
	out := daemon.Outside{Logger: slog.New(slog.DiscardHandler), Now: time.Now, Exit: func(_ int, reason string) { t.Error(reason) }}
	out.API, err = net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	out.Admin, err = net.Listen("unix", loaded.Admin.Socket)
	require.NoError(t, err)
	s.base, s.socket = "http://"+out.API.Addr().String(), "unix://"+loaded.Admin.Socket
	require.NoError(t, os.MkdirAll(loaded.IdentityDir(), 0o700))
	out.Modules = []daemon.NewModule{func(h daemon.Host) (daemon.Module, error) {
		s.host = h
		return daemon.Module{Name: "test"}, nil
	}}
	d := daemon.New(loaded.Config, daemon.Start{}, out)
	s.daemon = d
	t.Cleanup(func() { require.NoError(t, d.Stop(context.Background())) })
	require.NoError(t, d.Start(t.Context()))
	await(t, "it is ready", s.ready)
	return s
}

func (s *standalone) path(name string) string { return filepath.Join(s.dir, name) }

func (s *standalone) write(name, content string) string {
	require.NoError(s.t, os.MkdirAll(filepath.Dir(s.path(name)), 0o700))
	require.NoError(s.t, os.WriteFile(s.path(name), []byte(content), 0o600))
	return s.path(name)
}

func (s *standalone) cli(format string, args ...any) outcome {
	return runCLI(s.t, s.socket, fmt.Sprintf(format, args...))
}

func (s *standalone) exec(dsn, sql string) error {
	c, err := pgx.Connect(s.t.Context(), dsn)
	require.NoError(s.t, err)
	defer c.Close(context.Background())
	_, err = c.Exec(s.t.Context(), sql)
	return err
}

// answering builds a bundle of modules with constant answers. pairs holds alternating names and answers.
func answering(pairs ...string) []byte {
	modules := map[string][]byte{}
	for i := 0; i < len(pairs); i += 2 {
		modules[pairs[i]] = deploytest.Answering(pairs[i+1])
	}
	return deploytest.Pack(modules)
}

func TestCommandLineBuildsAppliesAndRollsBackABundle(t *testing.T) {
	s := newStandalone(t, "")
	require.Contains(t, s.cli("deploy status").succeeded(), "nothing was deployed yet")
	require.Contains(t, s.cli("deploy rollback").exited(cli.ExitFailed), "FY-DEPLOY-010")
	s.deploy(deploytest.Artifact("old"))

	s.write("src/modules.ron", `(repository: "example.com/ci", modules: [(name: "hook.version", source: "v.wasm", vectors: "v.json", memory: "1MiB")])`)
	s.write("src/v.wasm", string(deploytest.Answering(`{"message":"new"}`)))
	s.write("src/v.json", `[{"name": "says new", "input": {}, "output": { "message": "new" }}]`)
	s.write("src/priv/docs/ops/page.md", "# Page")
	build := fmt.Sprintf("deploy build %s --out %s", s.path("src"), s.path("a.tar"))
	require.Contains(t, s.cli("%s", build).succeeded(), "direct_candidate")
	require.Equal(t, s.cli("%s -o name", build).succeeded(), s.cli("%s -o name --offline", build).succeeded(), "the build is deterministic")

	await(t, "the role is active", func() bool { return s.cli("deploy plan %s", s.path("a.tar")).code == 0 })
	require.Contains(t, s.cli("deploy plan %s", s.path("a.tar")).succeeded(), "admission.all, docs.catalog, hook.version")
	s.runs("old")
	apply := "deploy apply " + s.path("a.tar") + " --idempotency-key k"
	require.Regexp(t, `(?s)prepare.*canary.*verify.*commit.*finalize.*: live.*committed`, s.cli("%s", apply).succeeded())
	s.cli("%s", apply).succeeded()
	require.Len(t, strings.Fields(s.cli("deploy list -o name").succeeded()), 2, "the key returned the first deployment")
	s.runs("new")
	_, page := s.do(http.MethodGet, "/v1/docs/ops/page.md", nil)
	require.Equal(t, "# Page", page)
	require.Regexp(t, `modules +docs.catalog, hook.version`, s.cli("deploy status").succeeded())
	require.Contains(t, s.cli("deploy receipt -o json").succeeded(), `"push_to_live_ms"`)
	require.Contains(t, s.cli("deploy list --limit 1").succeeded(), "--after 2")

	_, public := s.do(http.MethodGet, "/status", nil)
	require.Contains(t, public, `"nodes":[{"position":1,"state":"committed"}]`)
	require.NotRegexp(t, `hook\.|admission|example\.com|name|sha256`, public)
	_, metrics := s.do(http.MethodGet, "/metrics", nil)
	require.Contains(t, metrics, `forgeyard_deploy_targets_total{state="live"} 2`)
	require.Regexp(t, `(?s)deploy.conclude.*deploy.apply`, s.cli("audit list").succeeded())
	require.NoError(t, s.exec(s.db.App, `DO $$ BEGIN ASSERT (SELECT array_agg(kind ORDER BY seq) FROM forge.outbox WHERE data->>'subject' LIKE 'deploy/%')
		= '{deploy.built,deploy.deploying,deploy.live,deploy.built,deploy.deploying,deploy.live}'; END $$`))

	s.write("src/priv/settings.json", "{}")
	require.Contains(t, s.cli("%s", build).succeeded(), "structural: priv/settings.json changed")
	require.Contains(t, s.cli("deploy apply %s", s.path("a.tar")).exited(cli.ExitRefused), "needs_rolling_replace")

	s.cli("deploy rollback").succeeded()
	s.runs("old")
	require.Contains(t, runCLI(t, s.base, "deploy rollback --force --yes").exited(cli.ExitDenied), "administration socket")
	s.cli("deploy rollback --force").exited(cli.ExitRefused)
	s.cli("deploy rollback --force --empty --yes").succeeded()
	s.runs("")
}

func TestBadInputChangesNothing(t *testing.T) {
	s := newStandalone(t, "")
	good := deploytest.Artifact("good")
	s.deploy(good)
	require.Contains(t, s.cli("deploy apply %s", s.write("cut.tar", string(good[:900]))).exited(cli.ExitFailed), "cut short")
	status, text := s.do(http.MethodPost, "/v1/deployments", bytes.Replace(good, []byte("example.com"), []byte("example.org"), 1))
	require.Equal(t, http.StatusUnprocessableEntity, status)
	require.Contains(t, text, "was changed after the build")
	require.Len(t, strings.Fields(s.cli("deploy list -o name").succeeded()), 1)

	noExport := bytes.Replace(deploytest.Answering("{}"), []byte("forgeyard_call"), []byte("forgeyard_cxll"), 1)
	for cause, artifact := range map[string][]byte{
		"not on the allowlist (deploy.allow): other.x": answering("hook.a", "{}", "other.x", "{}"),
		"hook.a: it does not export forgeyard_call":    deploytest.Pack(map[string][]byte{"hook.a": noExport}),
		"hook.a: it is not a valid WebAssembly module": deploytest.Pack(map[string][]byte{"hook.a": []byte("text")}),
		"hook.a: test vector \"v\": it trapped":        withVector(t, deploytest.Trapping()),
		"it ran past its deadline of 20ms":             withVector(t, deploytest.Looping()),
		"the answer is [], expected {}":                withVector(t, deploytest.Answering("[]")),
	} {
		file := s.write("bad.tar", string(artifact))
		require.Contains(t, s.cli("deploy plan %s", file).exited(cli.ExitRefused), cause)
		require.Contains(t, s.cli("deploy apply %s", file).exited(cli.ExitRefused), cause)
		s.runs("good")
	}

	s.write("src/a.wasm", string(deploytest.Answering("{}")))
	s.write("src/big.wasm", strings.Repeat("x", 8<<20+1))
	s.write("src/wrong.json", `[{"name": "v", "input": {}, "output": 1}]`)
	s.write("src/half.json", `[{"name": "v", "input": {}}]`)
	s.write("src/comma.json", "[\n{},\n]")
	out := s.write("kept.tar", "earlier")
	for cause, module := range map[string]string{
		`module name "../x"`:          `name: "../x", source: "a.wasm"`,
		`"../x" lies outside`:         `name: "hook.a", source: "../x"`,
		"big.wasm is larger than":     `name: "hook.a", source: "big.wasm"`,
		"no such file":                `name: "hook.a", source: "none.wasm"`,
		"the answer is {}, expected":  `name: "hook.a", source: "a.wasm", vectors: "wrong.json"`,
		"needs a name, an input and":  `name: "hook.a", source: "a.wasm", vectors: "half.json"`,
		"line 3: invalid character":   `name: "hook.a", source: "a.wasm", vectors: "comma.json"`,
		"deadline is 60000 ms":        `name: "hook.a", source: "a.wasm", deadline: "1m"`,
		"module hook.a is listed twi": `name: "hook.a", source: "a.wasm"), (name: "hook.a", source: "a.wasm"`,
		"modules.ron:1:":              `name: "hook.a", sorce: "a.wasm"`,
	} {
		s.write("src/modules.ron", `(repository: "r", modules: [(`+module+`)])`)
		require.Contains(t, s.cli("deploy build %s --out %s", s.path("src"), out).exited(cli.ExitFailed), cause)
		content, err := os.ReadFile(out)
		require.NoError(t, err)
		require.Equal(t, "earlier", string(content))
	}
}

func TestPostgreSQLRejectsInvalidChangesToReceiptsAndDeploymentRequests(t *testing.T) {
	s := newStandalone(t, "")
	s.deploy(deploytest.Artifact("1"))
	for _, sql := range []string{
		"UPDATE forge.deploy_receipts SET repository = 'x'", "DELETE FROM forge.deploy_receipts",
		"TRUNCATE forge.deploy_receipts", "TRUNCATE forge.deploy_targets CASCADE",
	} {
		require.ErrorContains(t, s.exec(s.db.App, sql), "permission denied")
		require.ErrorContains(t, s.exec(s.db.Owner, sql), "immutable")
		require.ErrorContains(t, s.exec(s.db.Super, "SET session_replication_role = replica; "+sql), "immutable")
	}
	const fenced = `SELECT set_config('forgeyard.fence', '3:1:1', true); `
	target := func(digit, kind string) string {
		return `INSERT INTO forge.deploy_targets (id, kind, revision, manifest_sha256, repository, source_sha, build_id, modules, requested_by)
			VALUES (repeat('` + digit + `', 26), '` + kind + `', '', '', '', '', '', '{}', 'test'); `
	}
	move := func(from, to model.State) string {
		return fmt.Sprintf("UPDATE forge.deploy_targets SET state = '%s' WHERE state = '%s'; ", to, from)
	}
	for cause, sql := range map[string]string{
		"outside a fence":                   target("1", "modules") + move(model.Built, model.Deploying),
		"cannot go from built to live":      fenced + target("1", "modules") + move(model.Built, model.Live),
		"cannot go from built to deploying": fenced + target("1", "image") + move(model.Built, model.Deploying),
		"one_in_flight":                     fenced + target("1", "modules") + target("2", "modules") + move(model.Built, model.Deploying),
		"without a receipt":                 fenced + target("1", "modules") + move(model.Built, model.Deploying) + move(model.Deploying, model.Live),
	} {
		require.ErrorContains(t, s.exec(s.db.App, sql), cause)
	}
	require.Error(t, s.exec(s.db.App, fenced+move(model.Live, model.Failed)))
}

func TestCommandsReportAMissingCoordinatorRole(t *testing.T) {
	s := newStandalone(t, "roles: [SchedulerLeader],")
	const advice = "add DeploymentCoordinator to roles"
	file := s.write("a.tar", string(deploytest.Artifact("1")))
	require.Contains(t, s.cli("deploy apply %s", file).exited(cli.ExitFailed), advice)
	require.Contains(t, s.cli("deploy plan %s", file).exited(cli.ExitRefused), advice)
	require.Contains(t, s.cli("deploy status").succeeded(), advice)
	require.Empty(t, s.cli("deploy list -o name").succeeded())
	status, text := s.do(http.MethodPost, "/v1/runs", []byte(aRun))
	require.Equal(t, http.StatusCreated, status)
	require.NotContains(t, text, "admitted_by")
}
