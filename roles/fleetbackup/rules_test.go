// This file tests the decisions of the fleet's backup. testkit/suites/install runs the backup with the real programs.

package fleetbackup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
)

var noon = time.Date(2030, 1, 9, 12, 0, 0, 0, time.UTC)

func snapshotAt(generation, minute uint64) restic.Snapshot {
	return restic.Snapshot{
		ID: fmt.Sprintf("%d%07d", generation, minute), Time: noon.Add(time.Duration(minute) * time.Minute), Bytes: 1000,
		Origin: restorepoint.Origin{Fleet: "ours", Generation: generation, Number: uint64(minute)},
	}
}

// scripted is a repository that gives fixed answers.
type scripted struct {
	restic.Repository
	snapshots, deleted []restic.Snapshot
	check, forget      error
}

func (s *scripted) List(context.Context) (restic.Listing, error) {
	return restic.Listing{Complete: s.snapshots}, nil
}

func (s *scripted) Check(context.Context, bool) error { return s.check }

func (s *scripted) Forget(_ context.Context, snapshots []restic.Snapshot) error {
	if s.forget == nil {
		s.deleted = snapshots
	}
	return s.forget
}

func TestOldBackupsAreKeptIfDataWasLostOrTheRepositoryCheckFails(t *testing.T) {
	weekOld := results{CheckedAt: noon.Add(-checkInterval)}
	for name, c := range map[string]struct {
		was     results
		row     row
		repo    scripted
		lease   error
		problem string
		deletes bool
	}{
		"ordinary":                       {deletes: true},
		"old snapshot with a later time": {repo: scripted{snapshots: []restic.Snapshot{snapshotAt(0, 9999)}}, deletes: true},
		"keep all":                       {row: row{KeepAll: true}, was: weekOld, repo: scripted{check: restic.ErrNotFreed}},
		"store pruned":                   {was: results{Baseline: &measures{Bytes: 2001, LostReleases: 1}}, deletes: true},
		"dump shrunk":                    {was: results{Baseline: &measures{DumpBytes: 1 << 30}}, problem: "the dump has"},
		"small dump shrunk":              {was: results{Baseline: &measures{DumpBytes: 1 << 20, LostReleases: 1}}, deletes: true},
		"file lost":                      {was: results{Baseline: &measures{}}, problem: "has lost files"},
		"accepted":                       {was: results{Baseline: &measures{Bytes: 2001}, Damage: "x"}, row: row{Options: model.FleetBackupRequest{Accept: true}}, deletes: true},
		"check fails":                    {was: weekOld, repo: scripted{check: restic.ErrDamaged}, problem: "check of the backup repository"},
		"check failed before":            {was: results{Damage: "broken", CheckedAt: noon.Add(-time.Hour)}, problem: "broken"},
		"repaired":                       {was: results{Damage: "broken", CheckedAt: noon.Add(-day)}, deletes: true},
		"stale lock":                     {was: weekOld, repo: scripted{check: restic.ErrLocked, forget: restic.ErrLocked}},
		"lasting lock":                   {was: results{CheckedAt: noon.Add(-9 * day)}, repo: scripted{check: restic.ErrLocked}, problem: "locked"},
		"append-only":                    {repo: scripted{forget: restic.ErrAppendOnly}, problem: "--keep-all"},
		"lease lost":                     {lease: errLeaseLost, problem: "lease"},
		"restored elsewhere":             {repo: scripted{snapshots: []restic.Snapshot{snapshotAt(2, 0)}}, deletes: true},
	} {
		for minute := range uint64(20) {
			c.repo.snapshots = append(c.repo.snapshots, snapshotAt(1, minute))
		}
		c.row.Now = noon
		r, taken := c.was.before(c.row.Options), snapshotAt(1, 19)
		repo := fenced{&c.repo, func(context.Context) error { return c.lease }}
		if err := r.conclude(t.Context(), repo, c.row, taken, measures{Bytes: 1000, LostReleases: 1}); err != nil {
			r.Problem = err.Error()
		}
		require.Contains(t, r.Problem, c.problem, name)
		require.Equal(t, c.problem == "", r.Problem == "", "%s: %s", name, r.Problem)
		require.Equal(t, c.deletes, len(c.repo.deleted) > 0, name)
		if c.was.Baseline != nil && !c.deletes {
			require.Equal(t, c.was.Baseline, r.Baseline, "%s: the doubt must last", name)
		}
	}
}

func TestBackupProblemsBecomeFindings(t *testing.T) {
	taken := func(ago time.Duration) results {
		return results{Snapshots: []model.FleetSnapshot{{Time: noon.Add(-ago)}}}
	}
	for _, c := range []struct {
		row  row
		want string
	}{
		{row{Results: taken(2 * time.Hour)}, "^$"},
		{row{SetUpAt: noon.Add(-time.Hour)}, "^$"},
		{row{SetUpAt: noon.Add(-4 * time.Hour)}, "overdue"},
		{row{Results: taken(4 * time.Hour), Running: true, Node: "a"}, "overdue.*4 hours; one is running on a"},
		{row{Results: results{Problem: "no space"}}, "failed.*no space"},
		{row{Results: taken(0), Moved: true}, "paused"},
	} {
		c.row.Now = noon
		f, _ := c.row.finding()
		require.Regexp(t, c.want, f.Summary+f.Evidence)
	}
}

func TestRestoreChoosesTheRequestedOrNewestSnapshotOfItsOwnFleet(t *testing.T) {
	restored := snapshotAt(2, 2)
	restored.Origin = restored.Origin.Continue(restorepoint.Past{Recorded: snapshotAt(1, 1).Origin})
	foreign := snapshotAt(9, 9)
	foreign.Origin.Fleet = "other"
	listing := func(all ...restic.Snapshot) restic.Listing { return restic.Listing{Complete: all} }
	for _, c := range []struct {
		listing  restic.Listing
		id, want string
	}{
		{listing(snapshotAt(1, 1), snapshotAt(1, 2), foreign), "", "10000002 above 1 <nil>"},
		{listing(snapshotAt(1, 1), snapshotAt(2, 2)), "10000001", "10000001 above 2 <nil>"},
		{listing(snapshotAt(1, 1), restored), "", "20000002 above 2 <nil>"},
		{listing(snapshotAt(1, 3), restored), "", "20000002 (2030-01-09 12:02:00 UTC, generation 2) and 10000003"},
		{listing(snapshotAt(1, 1), snapshotAt(2, 2)), "", "more than one history"},
		{listing(foreign), "", "no complete snapshot for the cluster"},
		{listing(foreign), foreign.ID, "no complete snapshot 9"},
		{restic.Listing{Complete: []restic.Snapshot{snapshotAt(1, 1)}, Unreadable: "x"}, "", "may be the newest"},
	} {
		var s Snapshot
		catalogue, err := Repository{}.catalogue(t.Context(), &c.listing, "ours")
		require.NoError(t, err)
		err = s.choose(c.listing, catalogue, "ours", c.id)
		require.Contains(t, fmt.Sprint(s.ID, " above ", s.Generation, " ", err), c.want)
	}
}

func TestRestoreFailsIfFilesAreMissing(t *testing.T) {
	dir := t.TempDir()
	blob := filepath.Join(dir, "store/kept/sha256/ab", strings.Repeat("c", 62))
	s := Snapshot{client: restic.Client{Dir: dir, Access: restic.Access{Log: os.Stderr}, Run: func(context.Context, restic.Call) error {
		return errors.Join(os.MkdirAll(filepath.Dir(blob), 0o700), os.WriteFile(blob, []byte("x"), 0o600), os.WriteFile(dir+"/store/cluster", nil, 0o600))
	}}}
	fetch := func(size storeSize, rehash bool) error {
		s.manifest.Store = &size
		_, err := s.FetchStore(t.Context(), rehash)
		return err
	}
	require.NoError(t, fetch(storeSize{1, 1}, false))
	require.ErrorContains(t, fetch(storeSize{1, 1}, true), "damaged before the backup")
	require.ErrorContains(t, fetch(storeSize{2, 1}, false), "only 1 of")
	require.ErrorContains(t, fetch(storeSize{1, 1 << 60}, false), "free")
}

func TestOldestCompatiblePgDumpIsChosen(t *testing.T) {
	installed := []clientTools{{"a", 18}, {"b", 15}, {"c", 16}}
	for server, want := range map[int]string{14: "b", 15: "b", 16: "c", 17: "a"} {
		tools, err := chooseTools(installed, server, server)
		require.NoError(t, err)
		require.Equal(t, want, tools.dir)
	}
	_, err := chooseTools(installed, 19, 19)
	require.ErrorContains(t, err, "pg_restore 18; install version 19")
}

func TestConnectionStringsAreTranslatedToLibpqVariables(t *testing.T) {
	for _, dsn := range []string{
		"postgres://owner:p%40ss%20word@a:1,b:2/ci%20db?sslmode=require&pool_max_conns=3&options=endpoint%3Dx",
		"host=a,b port=1,2 user=owner password='p@ss word' dbname='ci db' sslmode = require options='endpoint=x'",
	} {
		env, err := libpqVariables(dsn)
		require.NoError(t, err)
		require.Subset(t, env, map[string]string{
			"PGHOST": "a,b", "PGPORT": "1,2", "PGPASSWORD": "p@ss word", "PGDATABASE": "ci db", "PGSSLMODE": "require", "PGOPTIONS": "endpoint=x",
		})
	}
}

func TestFinderDetectsAStringThatIsSplitAcrossWrites(t *testing.T) {
	f := finder{want: []byte("token")}
	for _, part := range []string{"a long line with tok", "e", "n and more"} {
		require.False(t, f.found)
		_, _ = f.Write([]byte(part))
	}
	require.True(t, f.found)
}

func TestRepositoryAddressCannotRunCommands(t *testing.T) {
	password := map[string]string{"RESTIC_PASSWORD": "x"}
	require.NoError(t, Repository{"s3:https://s3.example.org/b", password}.Check())
	require.Error(t, Repository{"rclone:remote:b", password}.Check())
	require.Error(t, Repository{"s3:https://s3.example.org/b", map[string]string{"RESTIC_PASSWORD": "x", "RESTIC_PASSWORD_COMMAND": "id"}}.Check())
}

func TestPrunedReleasesDoNotCountAsDataLoss(t *testing.T) {
	r := results{Baseline: &measures{DumpBytes: 500 << 20, ReleaseBytes: 400 << 20}}
	require.Empty(t, r.loss(measures{DumpBytes: 100 << 20, pruned: true}))
	require.NotEmpty(t, r.loss(measures{DumpBytes: 100 << 20}), "the fleet has not deleted them")
	require.NotEmpty(t, r.loss(measures{DumpBytes: 40 << 20, pruned: true}), "other rows have gone too")
}

func TestAcceptFlagResolvesAForkInLegacyBackupHistory(t *testing.T) {
	repo := &scripted{snapshots: []restic.Snapshot{snapshotAt(1, 9), snapshotAt(2, 5)}}
	r := results{Snapshots: []model.FleetSnapshot{{ID: snapshotAt(2, 5).ID}}}
	for _, accept := range []bool{false, true} {
		origin, err := r.nextOrigin(t.Context(), repo, snapshotAt(2, 6).Origin, accept)
		require.NoError(t, err)
		require.True(t, origin.Owns(snapshotAt(2, 5).Origin))
		require.False(t, origin.Owns(snapshotAt(1, 9).Origin))
		require.Equal(t, accept, restic.Listing{Complete: repo.snapshots}.ForkOf(origin).Description == "")
	}
}

func TestRestoreLoadsOnlyTheDatabaseOwnersObjects(t *testing.T) {
	const (
		own     = "7; 2615 16390 SCHEMA - forge shop owner\n220; 1259 16400 TABLE forge runs shop owner\n"
		grant   = "3400; 0 0 ACL - SCHEMA forge shop owner\n"
		foreign = "2; 3079 16500 EXTENSION - pg_stat_statements \n230; 1259 16600 VIEW watch slow postgres\n9; 6104 1 PUBLICATION - all shop owner\n"
	)
	objects, grants, err := ownEntries(foreign + own + grant)
	require.NoError(t, err)
	require.Equal(t, []string{own, grant}, []string{string(objects), string(grants)})
	_, _, err = ownEntries(foreign)
	require.Error(t, err)
}

func TestRestoreIncludesTablesMigratedByAnotherDatabaseUser(t *testing.T) {
	const (
		own = "6; 2615 1 SCHEMA - forge first\n7; 1259 2 TABLE coordination schema_version_homes second\n" +
			"8; 1259 3 TABLE forge homes second\n9; 0 3 TABLE DATA forge homes second\n"
		grant   = "10; 0 0 ACL forge TABLE homes second\n"
		foreign = "11; 1259 4 TABLE public notes second\n12; 1259 5 VIEW forge slow monitor\n"
	)
	objects, grants, err := ownEntries(own + grant + foreign)
	require.NoError(t, err)
	require.Equal(t, []string{own, grant}, []string{string(objects), string(grants)})
}

func TestOldServerFindsTheNewestBackupTakenAfterItsFleetWasRestored(t *testing.T) {
	at := func(id, fleet string, generation uint64, minute int64) restic.Snapshot {
		return restic.Snapshot{ID: id, Time: time.Unix(minute*60, 0), Origin: restorepoint.Origin{Fleet: fleet, Generation: generation, Number: uint64(minute)}}
	}
	listing := restic.Listing{Complete: []restic.Snapshot{at("rehearsal", "ours", 2, 1), at("last", "ours", 1, 2), at("stranger", "theirs", 5, 3)}}
	successor, err := successorOf(listing, "ours", "last", Position{})
	require.NoError(t, err)
	require.Nil(t, successor)
	listing.Complete = append(listing.Complete, at("first", "ours", 4, 4), at("second", "ours", 4, 9), at("abandoned", "ours", 3, 12))
	successor, err = successorOf(listing, "ours", "last", Position{})
	require.NoError(t, err)
	require.Equal(t, "second", successor.ID)
	_, err = successorOf(listing, "ours", "deleted", Position{})
	require.ErrorContains(t, err, "no longer has")
}

func TestFirstAttemptAtAMoveIsNeitherSourceNorSuccessorOfTheSecond(t *testing.T) {
	ofOld := func(id string, number uint64) restic.Snapshot {
		return restic.Snapshot{ID: id, Origin: restorepoint.Origin{Fleet: "ours", Generation: 1, Number: number}}
	}
	restoredFrom := func(s restic.Snapshot, id string, generation uint64) restic.Snapshot {
		origin := restorepoint.Origin{Fleet: "ours", Generation: generation, Number: 99}.Continue(restorepoint.Past{Recorded: s.Origin})
		return restic.Snapshot{ID: id, Time: time.Unix(1000, 0), Origin: origin}
	}
	first, second := ofOld("final001", 5), ofOld("final002", 9)
	l := restic.Listing{Complete: []restic.Snapshot{first, restoredFrom(first, "attempt1", 2)}}
	later, err := laterThan(l, "ours", first.ID, Position{})
	require.NoError(t, err)
	require.Nil(t, later)

	l.Complete = append(l.Complete[1:], second, ofOld("resumed1", 6)) // The old server has run again, and has deleted the first snapshot.
	later, err = laterThan(l, "ours", first.ID, positionOf(first))
	require.NoError(t, err)
	require.Equal(t, second.ID, later.ID)
	_, err = laterThan(l, "ours", first.ID, Position{})
	require.ErrorContains(t, err, first.ID)

	successor, err := successorOf(l, "ours", second.ID, Position{})
	require.NoError(t, err)
	require.Nil(t, successor)
	l.Complete = append(l.Complete, restoredFrom(second, "attempt2", 3))
	successor, err = successorOf(l, "ours", second.ID, Position{})
	require.NoError(t, err)
	require.Equal(t, "attempt2", successor.ID)

	l.Complete = slices.DeleteFunc(l.Complete, func(s restic.Snapshot) bool { return s.ID == second.ID }) // A day has passed.
	successor, err = successorOf(l, "ours", second.ID, positionOf(second))
	require.NoError(t, err)
	require.Equal(t, "attempt2", successor.ID)
}

func TestOlderServerIsNamedBeforeAMissingClient(t *testing.T) {
	require.ErrorContains(t, Snapshot{PostgreSQL: 99}.CheckServer(16), "needs PostgreSQL 99 or later")
}
