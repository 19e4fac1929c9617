// This file tests two copies of a cluster that share one artifact store, with real databases and both kinds of store.

package storesite

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	clustermodel "github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/pointers"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/release"
	"github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/store"
	"github.com/forgeyard/forgeyard/testkit/pgtest"
	"github.com/forgeyard/forgeyard/testkit/s3test"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// TestMain sets the fake S3 server's credentials for the whole process, so that the tests can run in parallel.
func TestMain(m *testing.M) {
	for name, value := range map[string]string{"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test", "AWS_EC2_METADATA_DISABLED": "true"} {
		if err := os.Setenv(name, value); err != nil {
			panic(err)
		}
	}
	m.Run()
}

type site struct {
	*Keeper
	t     *testing.T
	super string
	blobs artifact.Store
}

// newSite creates a test database for the cluster. If restored is true, the database records that it
// has used an artifact store before, as a restored dump would.
func newSite(t *testing.T, id fsm.ClusterID, url string, restored bool) *site {
	pg := pgtest.New(t)
	db, err := store.Open(t.Context(), store.Config{Owner: pg.Owner, App: pg.App, Cluster: id, Name: "test"})
	require.NoError(t, err)
	t.Cleanup(db.Close)
	require.NoError(t, db.Migrate(t.Context()))
	s := &site{t: t, super: pg.Super, Keeper: &Keeper{
		DB: db, URL: url, View: func() cluster.View { return cluster.View{} },
		Self: cluster.Identity{Cluster: id, Name: "node-a", Incarnation: cluster.NewIncarnationID()},
	}}
	if restored {
		s.exec("UPDATE coordination.content_store SET had_store = true, claim_generation = 0")
	}
	return s
}

func (s *site) exec(sql string) {
	c, err := pgx.Connect(s.t.Context(), s.super)
	require.NoError(s.t, err)
	defer c.Close(s.t.Context())
	_, err = c.Exec(s.t.Context(), sql)
	require.NoError(s.t, err)
}

func (s *site) open() *site {
	blobs, err := s.Open(s.t.Context(), artifact.Options{})
	require.NoError(s.t, err)
	s.t.Cleanup(func() { require.NoError(s.t, blobs.Close()) })
	s.blobs = blobs
	return s
}

// live simulates a running fleet until stop is called. It tells other copies of the cluster that the artifact store is in use.
func (s *site) live() (stop func()) {
	ctx, cancel := context.WithCancel(s.t.Context())
	var running sync.WaitGroup
	running.Go(func() { s.Answer(ctx) })
	stop = func() { cancel(); running.Wait() }
	s.t.Cleanup(stop)
	return stop
}

func (s *site) recoverDatabase(publishers pointers.Publishers, patience time.Duration, c clustermodel.StoreChoices) (fsm.Generation, error) {
	db, err := s.DB.Inspect(s.t.Context())
	require.NoError(s.t, err)
	survey := Surveyor{Cluster: s.Self.Cluster, URL: s.URL, Publishers: publishers, Processes: s.Processes}.Survey(s.t.Context(), db, patience)
	next, err := NextGeneration(survey, db.Generation, c)
	if err != nil {
		return 0, err
	}
	return next, RecoverDatabase(s.t.Context(), survey, s.DB, db.Generation, next, c)
}

func TestClonedClusterCannotTakeOverAnArtifactStoreInUse(t *testing.T) {
	sample.Long(t)
	t.Parallel()
	for kind, url := range map[string]string{"file": "file://" + t.TempDir(), "s3": s3test.New(t).URL} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			ctx, id := t.Context(), cluster.NewClusterID()
			living := newSite(t, id, url, false).open()
			require.NoError(t, living.Owns(ctx))
			stop := living.live()

			drill := newSite(t, id, url, true).open()
			require.ErrorIs(t, artifact.MayDelete(ctx, drill.blobs), ErrOtherSite)
			_, err := drill.recoverDatabase(nil, Patience, clustermodel.StoreChoices{})
			require.ErrorIs(t, err, errInUse)
			_, err = drill.Recover(ctx, clustermodel.StoreRecoveryRequest{Confirm: id.String()})
			require.ErrorIs(t, err, errInUse)
			require.NoError(t, living.Owns(ctx))

			_, err = drill.recoverDatabase(nil, Patience, clustermodel.StoreChoices{TakeStore: true})
			require.NoError(t, err)
			require.NoError(t, drill.Owns(ctx))
			require.ErrorIs(t, artifact.MayDelete(ctx, living.blobs), ErrOtherSite)
			require.ErrorContains(t, artifact.MayDelete(ctx, drill.blobs), "another copy of this cluster, also uses the artifact store")
			stop()
			require.NoError(t, artifact.MayDelete(ctx, drill.blobs))
		})
	}
}

func TestTwoRecoveriesFromOneDumpGetDifferentGenerations(t *testing.T) {
	sample.Long(t)
	t.Parallel()
	ctx, id, url := t.Context(), cluster.NewClusterID(), "file://"+t.TempDir()
	require.NoError(t, newSite(t, id, url, false).open().Owns(ctx))
	for _, want := range []fsm.Generation{2, 3} {
		s := newSite(t, id, url, true).open()
		got, err := s.recoverDatabase(nil, Glance, clustermodel.StoreChoices{})
		require.NoError(t, err)
		require.Equal(t, want, got, "the generation is above the one that the store names")
		require.NoError(t, s.Owns(ctx))
	}

	s := newSite(t, id, url, true).open()
	s.exec("INSERT INTO forge.channels (project, name, publishers) VALUES ('app', 'stable', '{downloads}')")
	downloads := release.Directory(t.TempDir())
	require.NoError(t, downloads.SwapPointer(ctx, model.Pointer{Project: "app", Channel: "stable", Cluster: id.String(), Generation: 7}, ""))
	publishers := pointers.Publishers{"downloads": downloads}
	for _, bad := range []fsm.Generation{7, 1 << 63} {
		_, err := s.recoverDatabase(publishers, lookEvery, clustermodel.StoreChoices{Generation: bad})
		require.ErrorIs(t, err, errGeneration)
	}
	got, err := s.recoverDatabase(publishers, Glance, clustermodel.StoreChoices{})
	require.NoError(t, err)
	require.EqualValues(t, 8, got, "and above the publishers'")
	got, err = s.recoverDatabase(publishers, lookEvery, clustermodel.StoreChoices{Generation: 20})
	require.NoError(t, err)
	require.EqualValues(t, 20, got)
}

type heldScope struct{}

func (heldScope) Check() error                   { return nil }
func (heldScope) Complete(context.Context) error { return nil }

func TestOnlyTheStoresOwnerCollectsGarbage(t *testing.T) {
	t.Parallel()
	ctx, id, dir := t.Context(), cluster.NewClusterID(), t.TempDir()
	living := newSite(t, id, "file://"+dir, false).open()
	require.NoError(t, living.Owns(ctx))
	_, err := living.blobs.Put(ctx, strings.NewReader("log"), artifact.Want{})
	require.NoError(t, err)
	files, err := filepath.Glob(filepath.Join(dir, "blobs", "sha256", "*", "*"))
	require.NoError(t, err)
	require.NoError(t, os.Chtimes(files[0], time.Time{}, time.Now().Add(-2*artifact.DefaultGrace)))
	collect := func(s *site) error {
		c, err := artifact.NewCollector(artifact.CollectorConfig{
			Store: s.blobs, DB: s.DB, Begin: func(context.Context) (artifact.Scope, error) { return heldScope{}, nil },
		})
		require.NoError(t, err)
		_, err = c.Collect(ctx, false)
		return err
	}
	require.ErrorIs(t, collect(newSite(t, id, "file://"+dir, true).open()), ErrOtherSite)
	require.FileExists(t, files[0])
	require.NoError(t, collect(living))
	require.NoFileExists(t, files[0])
}

// The previous Forgeyard version did not record which cluster owns an artifact store, and its daemons
// cannot be asked. A recovered copy of the cluster must still not delete from such a store.
func TestRecoveredClusterCannotDeleteFromAnArtifactStoreWithoutAnOwner(t *testing.T) {
	t.Parallel()
	ctx, id, dir := t.Context(), cluster.NewClusterID(), t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "cluster"), []byte(id.String()+"\n"), 0o600))
	drill := newSite(t, id, "file://"+dir, false).open()
	_, err := drill.recoverDatabase(nil, Glance, clustermodel.StoreChoices{})
	require.NoError(t, err)
	require.ErrorIs(t, artifact.MayDelete(ctx, drill.blobs), ErrOtherSite)
	require.NoError(t, newSite(t, id, "file://"+dir, false).open().Owns(ctx), "the upgraded site names itself")
}

func TestUnexpectedlyEmptyArtifactStoreIsRefusedUntilRecoveryIsConfirmed(t *testing.T) {
	for name, history := range map[string]string{
		"this release":         "UPDATE coordination.content_store SET had_store = true",
		"the previous release": `INSERT INTO forge.releases (project, version, files, created_by) VALUES ('app', '1', '[{}]', 'test')`,
	} {
		t.Run(name, func(t *testing.T) {
			ctx, dir := t.Context(), t.TempDir()
			s := newSite(t, cluster.NewClusterID(), "file://"+dir, false)
			s.exec(history)
			_, err := s.open().blobs.Put(ctx, strings.NewReader("log"), artifact.Want{})
			require.ErrorContains(t, err, "is it mounted?")
			require.True(t, artifact.Retryable(err))
			_, err = s.Recover(ctx, clustermodel.StoreRecoveryRequest{Confirm: "another"})
			require.ErrorIs(t, err, errUnconfirmed)
			written, err := os.ReadDir(dir)
			require.NoError(t, err)
			require.Empty(t, written)

			plan, err := s.Recover(ctx, clustermodel.StoreRecoveryRequest{Confirm: s.Self.Cluster.String()})
			require.NoError(t, err)
			require.True(t, plan.Empty && plan.Done)
			_, err = s.blobs.Put(ctx, strings.NewReader("log"), artifact.Want{})
			require.NoError(t, err)
			require.NoError(t, s.Owns(ctx))
		})
	}
}
