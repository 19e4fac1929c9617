//go:build e2e

// This file runs the tests with MinIO, and with both the installed PostgreSQL and conda-forge's newest.

package pglog

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/miniotest"
	"github.com/forgeyard/forgeyard/testkit/postgres"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// newest is a copy of conda-forge's PostgreSQL. The server's user may not enter the cache of root.
var newest string

func TestMain(m *testing.M) {
	cache, _ := os.UserCacheDir() // Without it the copy fails, which each test reports.
	if dir, err := os.MkdirTemp("", "newest"); err == nil {
		newest = dir
		_ = exec.Command("cp", "-a", filepath.Join(cache, "forgeyard/conda/pg_restore")+"/.", dir).Run()
	}
	m.Run()
	miniotest.Stop()
	_ = os.RemoveAll(newest) // Only a temporary folder would stay.
}

func newBucket(t *testing.T) Store {
	bucket := miniotest.New(t, nil)
	keys := map[string]string{"AWS_ACCESS_KEY_ID": miniotest.AccessKey, "AWS_SECRET_ACCESS_KEY": miniotest.SecretKey}
	store, err := OpenBucket("s3:"+bucket.Client.EndpointURL().String()+"/"+bucket.Name+"/db", keys, "db/production")
	require.NoError(t, err)
	return store
}

func onEachServer(t *testing.T, test func(*testing.T, *site)) {
	t.Parallel()
	installed, err := postgres.Find()
	require.NoError(t, err)
	other := postgres.Binaries{Postgres: newest + "/bin/postgres", Initdb: newest + "/bin/initdb"}
	if _, err := os.Stat(other.Postgres); err != nil {
		sample.Unavailable(t, "conda-forge's PostgreSQL is missing; make programs installs it")
	}
	t.Run("installed", func(t *testing.T) { test(t, newSite(t, installed, newBucket(t))) })
	t.Run("newest", func(t *testing.T) { test(t, newSite(t, other, newBucket(t))) })
}
