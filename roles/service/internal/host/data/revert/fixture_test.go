// This file provides a real server whose WAL is stored. A copy of a database's files stands for the replay of a moment,
// because it has each row at the same place.

package revert

import (
	"context"
	"fmt"
	"iter"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/postgres"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

type memoryStore struct {
	mu      sync.Mutex
	objects map[string][]byte
}

func (s *memoryStore) Put(_ context.Context, name string, content []byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.objects[name] = slices.Clone(content)
	return nil
}

func (s *memoryStore) Get(_ context.Context, name string) ([]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.objects[name], nil
}

func (s *memoryStore) List(_ context.Context, folder, after string) iter.Seq2[string, error] {
	s.mu.Lock()
	defer s.mu.Unlock()
	names := slices.Sorted(maps.Keys(s.objects))
	return func(yield func(string, error) bool) {
		for _, name := range names {
			name, ok := strings.CutPrefix(name, strings.TrimSuffix(folder, "/")+"/")
			if ok && name > after && !yield(name, nil) {
				return
			}
		}
	}
}

func (s *memoryStore) Delete(context.Context, []string) error { return nil }

// site is a server with one database, whose name needs quotes.
type site struct {
	t        *testing.T
	bin      postgres.Binaries
	dir      string
	pg       *postgres.Server
	store    *memoryStore
	history  pglog.History
	receiver *pglog.Receiver
	// asOwner makes reverts log in as on Patroni, without being a superuser.
	asOwner bool

	copies   int
	mistakes []mistake
}

// mistake is a commit between two positions, with the copies from before and after it.
type mistake struct {
	from, to      pglog.Position
	before, after string
}

const database = "The Shop"

var triesNewest bool

// onEachServer uses the installed version as a container has it, and the newest as Patroni has it.
func onEachServer(t *testing.T, test func(*site)) {
	t.Parallel()
	t.Run("installed", func(t *testing.T) {
		bin, err := postgres.Find()
		require.NoError(t, err)
		test(newSite(t, bin, false))
	})
	if !triesNewest {
		return
	}
	t.Run("newest", func(t *testing.T) {
		bin, remove := postgres.CopyNewest()
		if t.Cleanup(remove); bin.Postgres == "" {
			sample.Unavailable(t, "conda-forge's PostgreSQL is missing; make programs installs it")
		}
		test(newSite(t, bin, true))
	})
}

func newSite(t *testing.T, bin postgres.Binaries, asOwner bool) *site {
	s := &site{t: t, bin: bin, asOwner: asOwner, store: &memoryStore{objects: map[string][]byte{}}, dir: newFolder(t)}
	settings := append(postgres.Replicable(), "full_page_writes=on", "synchronous_commit=on", "autovacuum=off",
		"wal_keep_size=2GB", "wal_compression=on")
	var err error
	s.pg, err = postgres.Start(t.Context(), postgres.Options{Dir: s.dir, Extra: settings, Binaries: bin})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.pg.Kill()) })
	s.admin("CREATE ROLE shop LOGIN",
		"GRANT SET ON PARAMETER session_replication_role, deadlock_timeout TO pg_database_owner")
	s.history, err = s.login(postgres.Superuser, "postgres").Begin(t.Context())
	require.NoError(t, err)
	s.receiver = &pglog.Receiver{
		Server: s.login(postgres.Superuser, "postgres"), History: s.history, Changed: func() {},
		Open: func(context.Context, error) (pglog.Store, error) { return s.store, nil },
	}
	var receiving sync.WaitGroup
	receiving.Go(func() { _ = s.receiver.Run(t.Context()) }) // It ends with the test.
	t.Cleanup(receiving.Wait)
	return s
}

func (s *site) login(user, name string) pglog.Server {
	config, err := pgx.ParseConfig(s.pg.DSN(user, "postgres"))
	require.NoError(s.t, err)
	config.Database = name
	return pglog.Server{Config: config}
}

func (s *site) session(user, name string, f func(*pgx.Conn) error) error {
	conn, err := pgx.ConnectConfig(s.t.Context(), s.login(user, name).Config)
	require.NoError(s.t, err)
	defer conn.Close(s.t.Context())
	return f(conn)
}

func (s *site) admin(statements ...string) {
	for _, statement := range statements {
		require.NoError(s.t, s.session(postgres.Superuser, "postgres", func(conn *pgx.Conn) error {
			_, err := conn.Exec(s.t.Context(), statement)
			return err
		}), statement)
	}
}

// reset begins with a new database.
func (s *site) reset(schema string) {
	s.t.Helper()
	for _, m := range s.mistakes {
		s.admin("DROP DATABASE "+m.before, "DROP DATABASE "+m.after)
	}
	s.mistakes = nil
	s.admin(`DROP DATABASE IF EXISTS "The Shop" (FORCE)`, `CREATE DATABASE "The Shop" OWNER shop STRATEGY file_copy`)
	s.exec(schema)
}

func (s *site) try(statements string) error {
	return s.session("shop", database, func(conn *pgx.Conn) error {
		_, err := conn.Exec(s.t.Context(), statements)
		return err
	})
}

func (s *site) exec(statements string) {
	s.t.Helper()
	require.NoError(s.t, s.try(statements), statements)
}

func (s *site) column(query string) (values []string) {
	s.t.Helper()
	require.NoError(s.t, s.session("shop", database, func(conn *pgx.Conn) (err error) {
		rows, _ := conn.Query(s.t.Context(), query) // CollectRows returns the error.
		values, err = pgx.CollectRows(rows, pgx.RowTo[string])
		return err
	}), query)
	return values
}

// rows returns those of a table in their order, such as "(1,a) (2,b)".
func (s *site) rows(table string) string {
	return strings.Join(s.column("SELECT x::text COLLATE \"C\" FROM "+table+" x ORDER BY 1"), " ")
}

func (s *site) mark() pglog.Position {
	p, err := s.login(postgres.Superuser, "postgres").Mark(s.t.Context(), "")
	require.NoError(s.t, err)
	return p
}

func (s *site) copyFiles() string {
	s.copies++
	name := fmt.Sprint("copy_", s.copies)
	s.admin("CREATE DATABASE " + name + ` TEMPLATE "The Shop" STRATEGY file_copy`)
	return name
}

// err commits some statements, which a later revert names.
func (s *site) err(statements string) {
	s.t.Helper()
	m := mistake{before: s.copyFiles(), from: s.mark()}
	s.exec(statements)
	m.to, m.after = s.mark(), s.copyFiles()
	s.mistakes = append(s.mistakes, m)
}

func (s *site) mistakeAt(p pglog.Position) int {
	return slices.IndexFunc(s.mistakes, func(m mistake) bool { return m.from <= p && p <= m.to })
}

// commits returns those of the mistakes that have changed anything.
func (s *site) commits() []pglog.Commit {
	ctx := s.t.Context()
	require.NoError(s.t, s.receiver.Await(ctx, s.mistakes[len(s.mistakes)-1].to))
	var positions []pglog.Position
	all := pglog.Search{Until: time.Now().Add(time.Hour)}
	_, err := pglog.ReadCommits(ctx, s.store, s.history, all, func(c pglog.Commit) {
		if s.mistakeAt(c.Start) >= 0 {
			positions = append(positions, c.Start)
		}
	})
	if require.NoError(s.t, err); len(positions) == 0 {
		return nil
	}
	commits, err := pglog.ReadTuples(ctx, s.store, s.history, positions)
	require.NoError(s.t, err)
	return commits
}

func (s *site) prepare(commits []pglog.Commit) (*Revert, error) {
	live := s.login(postgres.Superuser, "postgres")
	if s.asOwner {
		live = s.login("shop", database)
		live.Shared = true
	}
	past := func(ctx context.Context, at pglog.Position, _ uint32, use func(*pgx.Conn) error) error {
		m := s.mistakes[s.mistakeAt(at)]
		name := m.after
		if slices.ContainsFunc(commits, func(c pglog.Commit) bool { return c.Start == at }) {
			name = m.before
		}
		conn, err := pglog.Server{Config: s.login(live.Config.User, name).Config, Shared: true}.Connect(ctx, 0)
		require.NoError(s.t, err)
		defer conn.Close(ctx)
		return use(conn)
	}
	r, err := Prepare(s.t.Context(), live, commits, past)
	if err == nil {
		s.t.Cleanup(r.Close)
	}
	return r, err
}

func (s *site) revert(commits []pglog.Commit, keepsNewer bool) model.RevertReport {
	s.t.Helper()
	r, err := s.prepare(commits)
	require.NoError(s.t, err)
	defer r.Close()
	report, err := r.Apply(s.t.Context(), keepsNewer, true)
	require.NoError(s.t, err)
	return report
}

// newFolder returns a folder that the server's user can reach.
func newFolder(t *testing.T) string {
	dir, err := os.MkdirTemp("", "revert")
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, os.RemoveAll(dir)) })
	return dir
}
