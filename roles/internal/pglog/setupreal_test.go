//go:build e2e

// This file runs the tests with MinIO, and with both the installed PostgreSQL and conda-forge's newest.

package pglog

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/miniotest"
	"github.com/forgeyard/forgeyard/testkit/postgres"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// newest is a copy of conda-forge's PostgreSQL. The server's user may not enter the cache of root.
var newest string

func TestMain(m *testing.M) {
	dir, err := os.MkdirTemp("/tmp", "")
	if err == nil && copyNewest(dir) == nil {
		newest = dir
	}
	m.Run()
	miniotest.Stop()
	_ = os.RemoveAll(dir) // Only a temporary folder would stay.
}

// copyNewest also replaces the path of the installation in its programs, as conda itself does.
func copyNewest(dir string) error {
	cache, err := os.UserCacheDir()
	if err != nil {
		return err
	}
	source := filepath.Join(cache, "forgeyard/conda/pg_restore")
	padded := dir + strings.Repeat("/", max(0, len(source)-len(dir)))
	const script = `cp -a "$0/." "$1"; chmod 755 "$1"; sed -i "s|$0|$1|g" "$1/bin/postgres" "$1/bin/initdb"`
	return exec.Command("sh", "-ec", script, source, padded).Run()
}

func newBucket(t testing.TB) Store {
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
	if newest == "" {
		sample.Unavailable(t, "conda-forge's PostgreSQL is missing; make programs installs it")
	}
	t.Run("installed", func(t *testing.T) { test(t, newSite(t, installed, newBucket(t))) })
	t.Run("newest", func(t *testing.T) { test(t, newSite(t, other, newBucket(t))) })
}
