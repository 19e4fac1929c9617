// This file tests what the answers of a bucket say about its keys and its versioning.

package pglog

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
)

// answering returns a bucket that answers each request with the document that its query names. It refuses any other.
func answering(t *testing.T, documents map[string]string) Store {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		for name, document := range documents {
			if !r.URL.Query().Has(name) {
				continue
			}
			if document == "" {
				w.WriteHeader(http.StatusNotFound)
				document = "<Error><Code>NoSuchLifecycleConfiguration</Code></Error>"
			}
			_, _ = io.WriteString(w, document) // The client notices a failure.
			return
		}
		w.WriteHeader(http.StatusForbidden)
	}))
	t.Cleanup(server.Close)
	keys := map[string]string{"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "key", "AWS_REGION": "us-east-1"}
	store, err := OpenBucket("s3:"+server.URL+"/backups/db", keys, "db/production")
	require.NoError(t, err)
	return store
}

func TestKeysAreReplacedOnlyOnceTheyAreRefused(t *testing.T) {
	old, other := &faultyStore{}, &faultyStore{}
	var answer Store = old
	keys := keyring{fetch: func(context.Context) (Store, error) {
		if answer == nil {
			return nil, errors.New("no daemon answers")
		}
		return answer, nil
	}}
	requireOpens := func(want Store, failure error) {
		t.Helper()
		store, err := keys.open(t.Context(), failure)
		require.NoError(t, err)
		require.Same(t, want, store)
	}
	refusal := shelf{store: answering(t, nil)}.put(t.Context(), "", pieces, object{}, nil)
	requireOpens(old, nil)
	answer = nil
	requireOpens(old, refusal)
	answer = other
	requireOpens(old, errSilentBucket)
	requireOpens(other, refusal)
}

func TestVersioningOfABucketIsReadIfItsKeysMay(t *testing.T) {
	const on = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
	rule := func(prefix string) string {
		return "<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter><Prefix>" + prefix + "</Prefix>" +
			"</Filter><NoncurrentVersionExpiration><NoncurrentDays>30</NoncurrentDays></NoncurrentVersionExpiration>" +
			"</Rule></LifecycleConfiguration>"
	}
	for _, c := range []struct {
		documents map[string]string
		want      restic.Versioning
	}{
		{nil, restic.VersioningUnknown},
		{map[string]string{"versioning": "<VersioningConfiguration/>"}, restic.VersioningOff},
		{map[string]string{"versioning": on}, restic.VersioningUnknown},
		{map[string]string{"versioning": on, "lifecycle": ""}, restic.VersionsStay},
		{map[string]string{"versioning": on, "lifecycle": rule("shop/")}, restic.VersionsStay},
		{map[string]string{"versioning": on, "lifecycle": rule("db/")}, restic.VersionsExpire},
	} {
		require.Equal(t, c.want, ReadVersioning(t.Context(), answering(t, c.documents)), c.documents)
	}
}
