// This file tests when changes are backed up, with a real database and a clock that the test advances.

package fleetbackup

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/roles/internal/loop"
	"github.com/forgeyard/forgeyard/roles/module"
	"github.com/forgeyard/forgeyard/roles/store"
	"github.com/forgeyard/forgeyard/testkit/pgtest"
)

// timeline has two daemons, whose backups only note that they were taken.
type timeline struct {
	*testing.T
	db      *pgtest.Database
	super   *pgx.Conn
	daemons []*service
	passed  time.Duration
	taken   []string
	during  func() error
}

const regular, extra = "regular", "extra"

func newTimeline(t *testing.T) *timeline {
	l := &timeline{T: t, db: pgtest.New(t), during: func() error { return nil }}
	cfg := store.Config{App: l.db.App, Direct: l.db.Direct, Owner: l.db.Owner, Cluster: cluster.NewClusterID()}
	db, err := store.Open(t.Context(), cfg)
	require.NoError(t, err)
	t.Cleanup(db.Close)
	require.NoError(t, db.Migrate(t.Context()))
	l.super, err = pgx.Connect(t.Context(), l.db.Super)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, l.super.Close(context.Background())) })
	l.exec(`SET session_replication_role = replica`) // The test writes the coordinator's rows without its fence.
	l.exec(`INSERT INTO forge.fleet_backup (repository, keep_all, site, folder, folder_key, folder_digest)
	        VALUES ('bucket', false, ` + siteSQL + `, '', '', '')`)
	l.exec(`INSERT INTO forge.environments (name, settings, set_by) VALUES ('shop/production', '{}', 'me')`)
	host := module.Host{Store: db, Logger: slog.New(slog.DiscardHandler)}
	host.Now = func() time.Time { return noon.Add(l.passed) }
	for range 2 {
		l.daemons = append(l.daemons, &service{host: host, table: table{db}, wakeLog: loop.NewWake()})
	}
	require.Equal(t, []string{regular}, l.pass(time.Minute))
	return l
}

func (l *timeline) exec(sql string, args ...any) {
	_, err := l.super.Exec(l.Context(), sql, args...)
	require.NoError(l, err)
}

func (l *timeline) audit(action, outcome string) {
	l.exec(`INSERT INTO coordination.audit (at, actor, action, target, outcome, detail, node, epoch)
	        VALUES (now(), 'me', $1, '', $2, '', '', 1)`, action, outcome)
}

func (l *timeline) shift(by time.Duration) {
	l.passed += by
	require.NoError(l, l.db.ShiftClock(l.Context(), l.passed))
}

// pass lets the daemons poll for some time, and returns the backups that they have begun.
func (l *timeline) pass(d time.Duration) []string {
	l.taken = nil
	run := func(a *attempt, _ context.Context) error {
		l.taken = append(l.taken, map[bool]string{false: regular, true: extra}[a.row.isExtra()])
		return l.during()
	}
	for range d / pollInterval {
		l.shift(pollInterval)
		for _, s := range l.daemons {
			require.NoError(l, s.backUpIfDue(l.Context(), false, run))
		}
	}
	return l.taken
}

func TestEachKindOfChangeIsBackedUpOnce(t *testing.T) {
	l := newTimeline(t)
	for _, action := range []string{"env.set", "secret.set", "secret.remove", "token.create", "token.revoke"} {
		l.audit(action, "accepted")
		require.Equal(t, []string{extra}, l.pass(time.Minute), action)
	}
	l.exec(`INSERT INTO forge.rollouts (id, environment, action, project, selector, policy, requested_by)
	        VALUES (repeat('1', 26), 'shop/production', 'stop', 'shop', '{}', '{}', 'me')`)
	l.audit("env.set", "refused")
	l.audit("env.exec", "accepted")
	require.Empty(t, l.pass(time.Minute), "nothing has changed yet")
	for _, sql := range []string{
		`UPDATE forge.rollouts SET state = 'reverted', finished_at = now()`,
		`UPDATE forge.environments SET live = repeat('1', 26)`,
		`INSERT INTO forge.finished_undos VALUES (repeat('2', 26), 'shop/production', '{}')`,
	} {
		l.exec(sql)
		require.Equal(t, []string{extra}, l.pass(time.Minute), sql)
	}
	l.shift(interval - l.passed)
	require.Equal(t, []string{regular}, l.pass(time.Minute), "the schedule was not postponed")
}

func TestStreamOfChangesSharesBackupsAndDelaysNone(t *testing.T) {
	l := newTimeline(t)
	for range 3 {
		var taken []string
		for range gatherTime/pollInterval + 1 {
			l.audit("secret.set", "accepted")
			taken = append(taken, l.pass(pollInterval)...)
		}
		require.Equal(t, []string{extra}, taken)
	}
	require.Empty(t, l.pass(time.Minute))
}

func TestChangeOrRequestDuringABackupGetsAnother(t *testing.T) {
	l := newTimeline(t)
	for want, meanwhile := range map[string]func(){
		extra: func() { l.audit("token.revoke", "accepted") },
		regular: func() {
			_, err := l.daemons[0].table.request(t.Context(), model.FleetBackupRequest{})
			require.NoError(t, err)
		},
	} {
		l.during = func() error {
			if len(l.taken) == 1 {
				meanwhile()
			}
			return nil
		}
		l.audit("env.set", "accepted")
		require.Equal(t, []string{extra, want}, l.pass(time.Minute))
	}
}

func TestFailedBackupOfAChangeIsRepeatedAfterAMinute(t *testing.T) {
	l := newTimeline(t)
	l.during = func() error { return errors.New("the bucket is away") }
	l.audit("env.set", "accepted")
	require.Equal(t, []string{extra}, l.pass(2*pollInterval))
	require.Equal(t, []string{regular}, l.pass(3*time.Minute))
}

func TestRehearsalsCopyBacksUpNoChange(t *testing.T) {
	l := newTimeline(t)
	l.exec(`UPDATE forge.fleet_backup SET site = 'elsewhere'`)
	l.audit("env.set", "accepted")
	require.Empty(t, l.pass(2*time.Minute))
}

func TestBackupsOfChangesPushOutNoOther(t *testing.T) {
	var repo scripted
	for minute := range uint64(40) {
		s := snapshotAt(1, minute)
		s.Extra = minute >= 9 && minute < 39
		repo.snapshots = append(repo.snapshots, s)
	}
	require.NoError(t, new(results).conclude(t.Context(), &repo, row{Now: noon}, repo.snapshots[38], measures{}))
	require.Empty(t, repo.deleted)
	require.NoError(t, new(results).conclude(t.Context(), &repo, row{Now: noon}, repo.snapshots[39], measures{}))
	require.ElementsMatch(t, repo.snapshots[9:29], repo.deleted)
}

func TestLookingForChangesDoesNotReadALongAuditLog(t *testing.T) {
	l := newTimeline(t)
	l.exec(`INSERT INTO coordination.audit (at, actor, action, target, outcome, detail, node, epoch)
	        SELECT now(), 'ci', 'release.create', '', 'accepted', '', '', 1 FROM generate_series(1, 5000)`)
	l.exec(`ANALYZE coordination.audit`)
	var explained []struct {
		Plan struct {
			Pages int `json:"Shared Hit Blocks"`
		}
	}
	row := l.super.QueryRow(t.Context(), "EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON) "+editionSQL, changingActions)
	require.NoError(t, row.Scan(&explained))
	require.Positive(t, explained[0].Plan.Pages)
	require.Less(t, explained[0].Plan.Pages, 5*len(changingActions))
}
