// This file tests that the stream of a WAL reaches its bucket as restic does.

package machine

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestWALIsSignedForTheRegionOfTheKeeper(t *testing.T) {
	t.Setenv("AWS_REGION", "north")
	signatures := make(chan string, 10)
	bucket := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		signatures <- r.Header.Get("Authorization")
	}))
	defer bucket.Close()
	keys := map[string]string{"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "key"}
	store, err := new(Machine).WAL("s3:"+bucket.URL+"/backups", keys, "db/production")
	require.NoError(t, err)
	require.NoError(t, store.Put(t.Context(), "piece", nil))
	require.Contains(t, <-signatures, "/north/s3/")
}
