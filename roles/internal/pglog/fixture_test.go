// This file provides a real server with a receiver, a bucket that can fail, and the restore of a target.

package pglog

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/testkit/postgres"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// Target names a position in a history, or else a time, or else the end of the log.
type Target struct {
	Time     time.Time
	History  string
	Position Position
}

func (t Target) wanted() restorepoint.Target {
	if t == (Target{}) {
		return restorepoint.Newest()
	}
	return restorepoint.Named(restorepoint.Moment{Time: t.Time, History: t.History, Position: uint64(t.Position)}.ID())
}

// listingOf returns a listing with some bases, which are ordered from new to old.
func listingOf(bases []Base) (l restic.Listing) {
	for i, b := range bases {
		origin := restorepoint.Origin{Fleet: "ours", Number: 10 * uint64(len(bases)-i)}
		tag := restic.Base{History: b.History, Start: uint64(b.Start)}
		l.Bases = append(l.Bases, restic.Snapshot{ID: b.ID, Origin: origin, Base: tag})
	}
	return l
}

func survey(t testing.TB, store Store, bases []Base) ([]restorepoint.Period, error) {
	return Survey(t.Context(), listingOf(bases), store, restorepoint.Origin{Fleet: "ours"})
}

// chosen is a plan with its pieces.
type chosen struct {
	Plan
	source    restorepoint.Source
	catalogue *Catalogue
}

func choose(t testing.TB, store Store, bases []Base, target Target) (chosen, error) {
	own := restorepoint.Expectation{Recorded: restorepoint.Origin{Fleet: "ours"}}
	c, err := ReadCatalogue(t.Context(), listingOf(bases), store, own, target.wanted())
	require.NoError(t, err)
	return chooseFrom(t, c, target)
}

func chooseFrom(t testing.TB, c *Catalogue, target Target) (chosen, error) {
	plan, err := c.Choose(t.Context(), target.wanted())
	if err != nil {
		return chosen{}, err
	}
	return chosen{c.Replay(plan.Source), plan.Source, c}, nil
}

// fault is how a bucket answers a put.
type fault int32

const (
	works fault = iota
	refuses
	hangs
	losesItsAnswer // It stores the object, and reports an error.
)

type faultyStore struct {
	Store
	fault  atomic.Int32
	failed atomic.Int64
}

func (s *faultyStore) set(f fault) { s.fault.Store(int32(f)) }

func (s *faultyStore) Put(ctx context.Context, name string, content []byte) error {
	f := fault(s.fault.Load())
	if f == works {
		return s.Store.Put(ctx, name, content)
	}
	s.failed.Add(1)
	for fault(s.fault.Load()) == hangs && backoff.Sleep(ctx, 10*time.Millisecond) == nil {
	}
	if f == losesItsAnswer {
		_ = s.Store.Put(ctx, name, content) // The caller must cope with either outcome.
	}
	return errors.New("the bucket is away")
}

// site is a server with a table of orders, and its backup.
type site struct {
	t       testing.TB
	bin     postgres.Binaries
	dir     string
	pg      *postgres.Server
	store   *faultyStore
	history History
	bases   []Base // from new to old; an id is the path of a tar file
	orders  int
	shared  bool

	free     atomic.Int64 // the space on its disk
	receiver *Receiver
	ended    chan error
	cancel   func()
}

func newSite(t testing.TB, bin postgres.Binaries, store Store) *site {
	s := &site{t: t, bin: bin, dir: newFolder(t), store: &faultyStore{Store: store}}
	s.start()
	s.exec("CREATE TABLE orders (id int)")
	s.begin()
	return s
}

// newFolder returns a folder that the server's user can reach.
func newFolder(t testing.TB) string {
	dir, err := os.MkdirTemp("", "pglog")
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, os.RemoveAll(dir)) })
	return dir
}

func (s *site) options() postgres.Options {
	// A base needs whole pages in the log, and a commit must be in the log when it is acknowledged.
	settings := append(postgres.Replicable(), "full_page_writes=on", "synchronous_commit=on", "max_connections=20")
	return postgres.Options{Dir: s.dir, Extra: settings, Binaries: s.bin}
}

func (s *site) launch() (err error) {
	s.pg, err = postgres.Start(s.t.Context(), s.options())
	if pg := s.pg; err == nil {
		s.t.Cleanup(func() { _ = pg.Kill() }) // The test may have stopped it.
	}
	return err
}

func (s *site) start() { require.NoError(s.t, s.launch()) }

func (s *site) server() Server {
	config, err := pgx.ParseConfig(s.pg.DSN(postgres.Superuser, "postgres"))
	require.NoError(s.t, err)
	if s.shared { // A fleet's URL names all members, of which the first may be off.
		config.Fallbacks = []*pgconn.FallbackConfig{{Host: config.Host, Port: config.Port}}
		config.Host, config.ValidateConnect = s.dir+"/off", pgconn.ValidateConnectTargetSessionAttrsReadWrite
	}
	return Server{Config: config, Shared: s.shared}
}

func (s *site) exec(statements ...string) {
	s.t.Helper()
	require.NoError(s.t, s.server().session(s.t.Context(), func(conn *pgx.Conn) error {
		for _, statement := range append([]string{"SET search_path = public"}, statements...) {
			if _, err := conn.Exec(s.t.Context(), statement); err != nil {
				return err
			}
		}
		return nil
	}))
}

func (s *site) value(query string) (value string) {
	s.t.Helper()
	require.NoError(s.t, s.server().session(s.t.Context(), func(conn *pgx.Conn) error {
		return conn.QueryRow(s.t.Context(), "SELECT coalesce(("+query+")::text, '')").Scan(&value)
	}))
	return value
}

// order commits one more order, and returns a moment after it.
func (s *site) order() time.Time {
	s.orders++
	s.exec(fmt.Sprintf("INSERT INTO orders VALUES (%d)", s.orders))
	return time.Now()
}

func (s *site) requireOrders(n int) {
	s.t.Helper()
	const query = "SELECT count(DISTINCT id) || ' ' || count(*) || ' ' || coalesce(max(id), 0) FROM public.orders"
	require.Equal(s.t, fmt.Sprint(n, n, n), s.value(query))
}

// recycle makes the server delete every file of its log that no slot keeps.
func (s *site) recycle() {
	s.exec("SELECT pg_current_xact_id()", "SELECT pg_switch_wal()", "SELECT pg_current_xact_id()", "CHECKPOINT")
}

// begin starts a history with its first base.
func (s *site) begin() {
	var err error
	s.history, err = s.server().Begin(s.t.Context())
	require.NoError(s.t, err)
	s.free.Store(1 << 40)
	s.receive()
	s.takeBase()
}

// receive starts a receiver that knows nothing of the earlier ones.
func (s *site) receive() {
	ctx, cancel := context.WithCancel(s.t.Context())
	store := s.store
	r, ended, done := &Receiver{
		Server: s.server(), History: s.history, Changed: func() {},
		Open: func(context.Context, error) (Store, error) { return store, nil },
	}, make(chan error, 1), make(chan struct{})
	if !s.shared {
		r.Free = func() (int64, error) { return s.free.Load(), nil }
	}
	s.receiver, s.ended, s.cancel = r, ended, func() { cancel(); <-done }
	s.t.Cleanup(s.cancel)
	go func() {
		defer close(done)
		ended <- r.Run(ctx)
	}()
}

func (s *site) await(what string, condition func() bool) {
	s.t.Helper()
	require.Eventually(s.t, condition, 2*time.Minute, 10*time.Millisecond, what)
}

func (s *site) awaitStored(p Position) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), time.Minute)
	defer cancel()
	require.NoError(s.t, s.receiver.Await(ctx, p))
}

// flush returns once the bucket has every order.
func (s *site) flush() Target {
	s.t.Helper()
	p, err := s.server().Mark(s.t.Context(), "")
	require.NoError(s.t, err)
	s.awaitStored(p)
	return Target{History: s.history.ID, Position: p}
}

func (s *site) archive(file string, exclusions ...string) error {
	args := []string{"-cf", file, "-C", s.dir + "/data", "--warning=no-file-changed", "--warning=no-file-removed"}
	for _, pattern := range exclusions {
		args = append(args, "--exclude", pattern)
	}
	tar := exec.Command("tar", append(args, ".")...)
	if said, _ := tar.CombinedOutput(); tar.ProcessState.ExitCode() > 1 { // 1 says that a file has changed.
		return errors.New(string(said))
	}
	return nil
}

func (s *site) takeBase() {
	s.t.Helper()
	base := Base{ID: filepath.Join(s.t.TempDir(), "base.tar"), History: s.history.ID}
	var end Position
	var err error
	if s.shared {
		end, err = s.server().StreamBase(s.t.Context(), s.store.Store, s.history, func(f Files, tar io.Reader) error {
			base.Start = f.Start
			content, err := io.ReadAll(tar)
			return errors.Join(err, os.WriteFile(base.ID, content, 0o600))
		})
	} else {
		end, err = s.server().TakeBase(s.t.Context(), s.store.Store, s.history, func(f Files) error {
			base.Start = f.Start
			return s.archive(base.ID, Exclusions()...)
		})
	}
	require.NoError(s.t, err)
	s.bases = slices.Insert(s.bases, 0, base)
	s.awaitStored(end)
}

func (s *site) choose(target Target) (chosen, error) {
	return choose(s.t, s.store, s.bases, target)
}

// extract returns a stopped site with the files of an archive.
func (s *site) extract(file string) *site {
	restored := &site{t: s.t, bin: s.bin, dir: newFolder(s.t), store: s.store, bases: slices.Clone(s.bases)}
	const script = `mkdir -m 700 "$0/data" && tar -xf "$1" -C "$0/data" &&
		chown --reference="$0/data/base" "$0" "$0/data"`
	said, err := exec.Command("sh", "-c", script, restored.dir, file).CombinedOutput()
	require.NoError(s.t, err, "%s", said)
	return restored
}

// replayer returns a Replayer for a stopped site.
func (s *site) replayer(h History) Replayer {
	data := filepath.Join(s.dir, "data")
	info, err := os.Stat(data)
	require.NoError(s.t, err)
	config, err := pgx.ParseConfig("port=5432 dbname=postgres user=" + postgres.Superuser + " host=" + data)
	require.NoError(s.t, err)
	run := func(ctx context.Context, argv []string, input io.Reader, output, errs io.Writer) error {
		script := exec.CommandContext(ctx, argv[0], argv[1:]...)
		script.Env = []string{"PATH=" + filepath.Dir(s.bin.Postgres) + ":" + os.Getenv("PATH")}
		script.Dir, script.Stdin, script.Stdout, script.Stderr = "/", input, output, errs
		script.Cancel = func() error { return script.Process.Signal(os.Interrupt) }
		if owner := info.Sys().(*syscall.Stat_t); os.Geteuid() == 0 {
			script.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: owner.Uid, Gid: owner.Gid}}
		}
		script.WaitDelay = time.Minute
		if err := script.Run(); !errors.Is(err, context.Canceled) {
			return err
		}
		return nil
	}
	return Replayer{History: h, Directory: data, Socket: data, Server: Server{Config: config}, Run: run}
}

// replay returns a stopped site that has replayed a plan.
func (s *site) replay(p chosen) (restored *site, replay Replay, err error) {
	restored = s.extract(p.Base.ID)
	replayer := restored.replayer(s.history)
	replayer.Server.Shared = s.shared
	err = p.Replay(s.t.Context(), replayer, func(_ context.Context, r Replay) error {
		replay = r
		return nil
	})
	return restored, replay, err
}

func (s *site) restore(target Target) (*site, Replay) {
	s.t.Helper()
	p, err := s.choose(target)
	require.NoError(s.t, err)
	restored, replay, err := s.replay(p)
	require.NoError(s.t, err)
	restored.start()
	return restored, replay
}

// requireRestores requires that a target has exactly the first n orders.
func (s *site) requireRestores(target Target, n int) Replay {
	s.t.Helper()
	restored, replay := s.restore(target)
	restored.requireOrders(n)
	require.Equal(s.t, "false", restored.value("pg_is_in_recovery()"))
	require.NotContains(s.t, restored.value("pg_read_file('postgresql.auto.conf')"), "recovery")
	require.NoError(s.t, errors.Join(restored.pg.Kill(), os.RemoveAll(restored.dir)))
	return replay
}

// stored returns the pieces of the site's history that have content.
func (s *site) stored() []object {
	all, err := shelf{store: s.store, history: s.history.ID}.list(s.t.Context(), pieces, 0, nil)
	require.NoError(s.t, err)
	return slices.DeleteFunc(all, func(o object) bool { return o.size() == 0 })
}

// pathOf returns the name of the first piece that reaches a position.
func (s *site) pathOf(p Position) string {
	all := s.stored()
	return shelf{store: s.store, history: s.history.ID}.path(pieces,
		all[slices.IndexFunc(all, func(o object) bool { return o.end >= p })])
}
