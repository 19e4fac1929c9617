//go:build e2e

// This file runs the tests with MinIO, and with both the installed PostgreSQL and conda-forge's newest.

package pglog

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/miniotest"
	"github.com/forgeyard/forgeyard/testkit/postgres"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

var newest postgres.Binaries

func TestMain(m *testing.M) {
	var remove func()
	newest, remove = postgres.CopyNewest()
	m.Run()
	miniotest.Stop()
	remove()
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
	if newest.Postgres == "" {
		sample.Unavailable(t, "conda-forge's PostgreSQL is missing; make programs installs it")
	}
	t.Run("installed", func(t *testing.T) { test(t, newSite(t, installed, newBucket(t))) })
	t.Run("newest", func(t *testing.T) { test(t, newSite(t, newest, newBucket(t))) })
}
