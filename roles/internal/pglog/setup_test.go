//go:build !e2e

// This file runs the tests with the installed PostgreSQL, and a bucket in this process.

package pglog

import (
	"net/http/httptest"
	"testing"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/postgres"
)

func newBucket(t testing.TB) Store {
	backend := s3mem.New()
	require.NoError(t, backend.CreateBucket("backups"))
	server := httptest.NewServer(gofakes3.New(backend).Server())
	t.Cleanup(server.Close)
	keys := map[string]string{"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "key", "AWS_REGION": "us-east-1"}
	store, err := OpenBucket("s3:"+server.URL+"/backups/db", keys, "db/production")
	require.NoError(t, err)
	return store
}

func onEachServer(t *testing.T, test func(*testing.T, *site)) {
	t.Parallel()
	bin, err := postgres.Find()
	require.NoError(t, err)
	test(t, newSite(t, bin, newBucket(t)))
}
