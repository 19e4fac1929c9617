// This file has a fleet in memory between two real PostgreSQL servers. It runs the command's scripts on this machine.

package replicate

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"os"
	osexec "os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/roles/client"
	secrets "github.com/forgeyard/forgeyard/roles/secret/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/postgres"
)

const (
	db, shop, worker, paused = "db/production", "shop/production", "worker/production", "stock/production"
	oldURL                   = "postgresql://postgres:old@db:5432/postgres?pool=5"
)

type servers struct{ old, new *postgres.Server }

func startServers(t *testing.T) (s servers) {
	for _, server := range []**postgres.Server{&s.old, &s.new} {
		dir, err := os.MkdirTemp("", "replicate") // The path of a socket must be short.
		require.NoError(t, err)
		*server, err = postgres.Start(t.Context(), postgres.Options{Dir: dir, Remove: true})
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, (*server).Stop(context.Background())) })
	}
	rules := query(t, s.new.DSN("postgres", "postgres"), "SHOW hba_file")
	require.NoError(t, os.WriteFile(rules, []byte("local all postgres trust\nlocal all all scram-sha-256\n"), 0))
	query(t, s.new.DSN("postgres", "postgres"),
		"SELECT pg_reload_conf(); CREATE ROLE admin LOGIN CREATEROLE CREATEDB PASSWORD 'secret'")
	return s
}

// query returns the first value of the last result, or "".
func query(t *testing.T, dsn, statements string) string {
	t.Helper()
	ctx := context.Background()
	conn, err := pgx.Connect(ctx, dsn)
	require.NoError(t, err)
	defer conn.Close(ctx)
	results, err := conn.PgConn().Exec(ctx, statements).ReadAll()
	require.NoError(t, err)
	if rows := results[len(results)-1].Rows; len(rows) > 0 {
		return string(rows[0][0])
	}
	return ""
}

// world implements API and Patroni.
type world struct {
	API // API is nil, and stands for the methods that the command does not call.
	servers
	t *testing.T

	mu              sync.Mutex
	environments    map[string]*model.Environment
	stored, running map[string]map[string]string // the secrets, and the values that each environment has started with
	labels          []string                     // of the second host
	tasks           []string
	replaced        map[string][]model.Rollout // the rollouts that were live before, newest first
	orders          int
	// afterChange is called when a request has taken effect. Once dead is set, every request fails.
	afterChange func()
	dead        bool
	// refuses lets a request fail before it takes effect.
	refuses func(what string) bool
}

// newWorld resets both servers.
func newWorld(t *testing.T, s servers) *world {
	w := &world{
		servers: s, t: t, environments: map[string]*model.Environment{}, afterChange: func() {},
		stored: map[string]map[string]string{}, running: map[string]map[string]string{},
		refuses: func(string) bool { return false }, replaced: map[string][]model.Rollout{},
	}
	for _, statement := range []string{
		"DROP DATABASE IF EXISTS shop (FORCE)", "DROP DATABASE IF EXISTS shop_template", "DROP ROLE IF EXISTS shop",
	} {
		w.onNew("postgres", statement)
	}
	w.onOld("DROP TABLE IF EXISTS orders; CREATE TABLE orders (id serial PRIMARY KEY)")
	for _, name := range []string{db, shop, worker, paused} {
		settings := model.Settings{Name: name, Hosts: []string{"a=b"}, Uses: map[string]string{"db": db}}
		w.environments[name] = &model.Environment{
			Name: name, Settings: settings, Secrets: []string{urlSecret},
			Live: &model.Rollout{ID: rand.Text(), State: model.Live},
		}
		w.stored[name], w.running[name] = map[string]string{urlSecret: oldURL}, map[string]string{urlSecret: oldURL}
	}
	w.environments[shop].Settings.Listen, w.environments[paused].Live.Action = ":80", model.Stop
	e := w.environments[db]
	e.Settings.Uses, e.Settings.Listen, e.Settings.Backup = nil, "private:5432", &model.Backup{}
	e.Secrets = []string{"POSTGRES_PASSWORD"}
	e.Data = &model.Data{Home: "server", Backup: &model.BackupStatus{Last: &model.Snapshot{}}}
	return w
}

func (w *world) onOld(statements string) string {
	w.t.Helper()
	return query(w.t, w.old.DSN("postgres", "postgres"), statements)
}

func (w *world) onNew(database, statements string) string {
	w.t.Helper()
	return query(w.t, w.new.DSN("postgres", database), statements)
}

func (w *world) url(login, database string) string {
	return fmt.Sprintf("postgres://%s@/%s?host=%s&port=%d", login, database, w.new.Host(), w.new.Port())
}

func (w *world) command(withPatroni bool) Command {
	c := Command{
		Options: Options{Environment: db, AdminURL: w.url("admin:secret", "postgres")}, API: w, Exec: w.exec,
		Note: w.t.Logf, Progress: func(string, ...any) {},
	}
	if withPatroni {
		c.AdminURL, c.Patroni = w.url("postgres", "postgres"), w
	}
	return c
}

func (w *world) Login(context.Context, string) (string, error) { return "from-the-folder", nil }

func (w *world) ApplicationURL(name, password string) string { return w.url(name+":"+password, name) }

// order lets each application that runs store an order, and fails the test if it cannot.
func (w *world) order() {
	server := w.environments[db]
	for _, name := range []string{shop, worker} {
		e, address := w.environments[name], w.running[name][urlSecret]
		switch {
		case e.Live.Action == model.Stop:
			assert.True(w.t, e.Maintenance != nil || name == worker, "visitors get an error")
			continue
		case address == oldURL:
			require.True(w.t, server.Live.Action != model.Stop && server.Maintenance == nil, "%s has no database", name)
			address = w.old.DSN("postgres", "postgres")
		}
		query(w.t, strings.Replace(address, "&pool=5", "", 1), "INSERT INTO orders DEFAULT VALUES")
		w.orders++
	}
}

func (w *world) exec(ctx context.Context, name, input string, argv ...string) (string, error) {
	if w.dead || w.refuses("exec "+strings.Join(argv[min(3, len(argv)):], " ")) {
		return "", errors.New("the command has not run")
	}
	require.NoError(w.t, model.ExecRequest{Run: argv}.Validate())
	bin, err := postgres.Find()
	require.NoError(w.t, err)
	initdb, err := filepath.EvalSymlinks(bin.Initdb)
	require.NoError(w.t, err)
	var complaints strings.Builder
	cmd := osexec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Stdin, cmd.Stderr = strings.NewReader(input), &complaints
	cmd.Env = []string{
		"PATH=" + filepath.Dir(initdb) + ":" + os.Getenv("PATH"),
		"PGHOST=" + w.old.Host(), fmt.Sprint("PGPORT=", w.old.Port()),
	}
	for secret, value := range w.running[name] {
		cmd.Env = append(cmd.Env, secret+"="+value)
	}
	out, err := cmd.Output()
	if err != nil {
		return "", errors.New(complaints.String())
	}
	return string(out), nil
}

// change carries a request out, after which the applications write.
func (w *world) change(what string, do func()) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.dead || w.refuses(what) {
		return errors.New("the fleet refuses to " + what)
	}
	do()
	w.order()
	w.afterChange()
	return nil
}

func (w *world) Environment(_ context.Context, name string) (model.Environment, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.dead {
		return model.Environment{}, errors.New("the command was killed")
	}
	e := *w.environments[name]
	e.Hosts = []model.HostStatus{{Name: "server", Present: true, Current: true, Healthy: true}}
	if w.stored[name][urlSecret] != w.running[name][urlSecret] {
		e.NewerSecrets = []string{urlSecret}
	}
	return e, nil
}

func (w *world) Environments(ctx context.Context) (list model.EnvironmentList, err error) {
	for _, name := range slices.Sorted(maps.Keys(w.environments)) {
		e, err := w.Environment(ctx, name)
		if err != nil {
			return list, err
		}
		list.Environments = append(list.Environments, e)
	}
	return list, nil
}

func (w *world) RequestRollout(
	_ context.Context, _, name string, action model.Action, _ model.RolloutRequest,
) (model.Rollout, error) {
	return model.Rollout{}, w.change(fmt.Sprint(action, " ", name), func() {
		e := w.environments[name]
		assert.False(w.t, e.Settings.External != nil && action == model.Rollback, "the old server is started")
		assert.False(w.t, name != db && action == model.Deploy, "a deployment would run the migration")
		w.roll(name, action)
	})
}

func (w *world) roll(name string, action model.Action) {
	e := w.environments[name]
	w.replaced[name] = slices.Insert(w.replaced[name], 0, *e.Live)
	e.Live = &model.Rollout{ID: rand.Text(), Action: action, State: model.Live}
	if action != model.Stop {
		w.running[name] = maps.Clone(w.stored[name])
	}
}

func (w *world) Rollouts(_ context.Context, name string, _ client.Page) (model.RolloutList, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return model.RolloutList{Rollouts: append([]model.Rollout{*w.environments[name].Live}, w.replaced[name]...)}, nil
}

func (w *world) ChangeEnvironment(_ context.Context, in model.SettingsChange) (model.Environment, error) {
	if in.DryRun {
		return model.Environment{}, nil
	}
	return model.Environment{}, w.change("set "+in.Settings.Name, func() {
		e := w.environments[in.Settings.Name]
		if e.Settings = in.Settings; in.Replicated {
			assert.Equal(w.t, model.Stop, e.Live.Action)
			e.Data = &model.Data{Backup: e.Data.Backup}
		}
	})
}

func (w *world) BeginEnvironmentMaintenance(
	_ context.Context, name string, in model.MaintenanceRequest,
) (model.Environment, error) {
	if e := w.environments[name]; e.Maintenance == nil || e.Live.Action != model.Stop {
		require.Contains(w.t, w.environments, in.Moves, "doctor must be able to name the move")
	}
	begin := func() { w.environments[name].Maintenance = &model.Maintenance{Reason: in.Reason, Moves: in.Moves} }
	return model.Environment{}, w.change("close "+name, begin)
}

func (w *world) EndEnvironmentMaintenance(_ context.Context, name string) (model.Environment, error) {
	if e, database := w.environments[name], w.environments[db]; e.Maintenance.IsForMove() {
		usesClosedServer := name != db && database.Settings.External == nil && database.Maintenance.IsForMove()
		if e.Live.Action == model.Stop || usesClosedServer {
			return model.Environment{}, model.ErrMoving
		}
	}
	return model.Environment{}, w.change("open "+name, func() { w.environments[name].Maintenance = nil })
}

func (w *world) SetSecrets(_ context.Context, in secrets.SetRequest) (secrets.Change, error) {
	name := in.Scope.Environment
	return secrets.Change{}, w.change("store "+name, func() { maps.Copy(w.stored[name], in.Values) })
}

func (w *world) RunTask(_ context.Context, _, _, task string) (model.Command, error) {
	return model.Command{ID: rand.Text()}, w.change("run "+task, func() { w.tasks = append(w.tasks, task) })
}

func (w *world) LabelHost(_ context.Context, _ string, in model.LabelRequest) (model.Host, error) {
	return model.Host{}, w.change("label", func() { w.labels = in.Add })
}

func (w *world) Hosts(context.Context) (model.HostList, error) {
	hosts := []model.Host{{Name: "server", Labels: []string{"a=b"}}, {Name: "second", Labels: w.labels}}
	return model.HostList{Hosts: hosts}, nil
}

func (w *world) Secrets(_ context.Context, scope secrets.Scope) (list secrets.List, err error) {
	for name := range w.stored[scope.Environment] {
		list.Secrets = append(list.Secrets, secrets.Secret{Name: name})
	}
	return list, nil
}

func (*world) ClusterStatus(context.Context) (s health.ClusterStatus, err error) { return s, nil }

func (*world) Rollout(context.Context, string) (model.Rollout, error) {
	return model.Rollout{State: model.Live}, nil
}

func (*world) Command(context.Context, string, string) (model.Command, error) {
	return model.Command{State: model.CommandSucceeded}, nil
}

func (*world) Commands(context.Context, string, string, client.Page) (l model.CommandList, err error) {
	return l, nil
}

func (*world) ChangeVariables(
	context.Context, string, string, model.VariableRequest,
) (c model.VariableChange, err error) {
	return c, nil
}

// requireOpen fails the test unless everything runs that ran before, and nothing else.
func (w *world) requireOpen() {
	w.t.Helper()
	for name, e := range w.environments {
		require.Nil(w.t, e.Maintenance, name)
		require.Equal(w.t, name == paused, e.Live.Action == model.Stop, name)
	}
}

func (w *world) requireMoved() {
	w.t.Helper()
	w.requireOpen()
	w.order()
	require.NotNil(w.t, w.environments[db].Settings.External)
	require.Equal(w.t, fmt.Sprint(w.orders), w.onNew("shop", "SELECT count(*) FROM orders"))
	require.Equal(w.t, "shop", query(w.t, w.running[db][urlSecret], "SELECT current_user"))
	require.Equal(w.t, w.running[shop], w.stored[paused])
	require.Equal(w.t, []string{model.BackupTask, model.BackupDrillTask}, w.tasks[len(w.tasks)-2:])
	require.NotEmpty(w.t, w.labels)
}
