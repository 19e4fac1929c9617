// These tests check that resubmitting a run with the same idempotency key returns the original response.
// That must hold even if another caller has used the same key, or the fleet's state has changed.

package runner_test

import (
	"bytes"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/artifact"
	artifactmodel "github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/roles/runner/internal/runapi"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

// runsClient sends requests to the run API, and can act as different callers.
type runsClient struct {
	*plane
	mux *http.ServeMux
}

func newRunsClient(p *plane, cfg runner.APIConfig) runsClient {
	cfg.Store = p.store
	d := runsClient{plane: p, mux: http.NewServeMux()}
	for _, r := range runner.NewAPI(cfg).Routes() {
		d.mux.Handle(r.Method+" "+r.Pattern, r.Handler)
	}
	return d
}

func (d runsClient) submit(caller, key, spec string) (status int, run string, answer *httptest.ResponseRecorder) {
	d.Helper()
	r := httptest.NewRequestWithContext(d.Context(), http.MethodPost, "/v1/runs", strings.NewReader(spec))
	r.Header.Set(runner.IdempotencyHeader, key)
	r = r.WithContext(access.WithCaller(r.Context(), access.NewCaller(access.ByToken, caller, "jti", access.RunSubmit)))
	w := httptest.NewRecorder()
	d.mux.ServeHTTP(w, r)
	var doc model.RunDocument
	if w.Code < 300 {
		require.NoError(d, json.Unmarshal(w.Body.Bytes(), &doc), w.Body.String())
	}
	return w.Code, doc.ID, w
}

// When the queue is full, repeating an accepted submission must still return its original response. A new
// submission is refused. So is a changed one that reuses the idempotency key, but with a different error.
func TestIdempotentResubmissionSucceedsEvenIfTheQueueIsFull(t *testing.T) {
	t.Parallel()
	d := newRunsClient(newPlane(t), runner.APIConfig{Limits: runapi.QueueLimits{Queue: 2}})
	const spec = `{"name":"r","jobs":[{"name":"a","argv":["x"]},{"name":"b","argv":["x"]}]}`
	status, first, _ := d.submit("ann", "k", spec)
	require.Equal(t, http.StatusCreated, status)
	status, _, w := d.submit("ann", "other", spec)
	require.Equal(t, http.StatusTooManyRequests, status)
	require.Contains(t, w.Body.String(), "FY-RUN-007")
	require.NotEmpty(t, w.Header().Get("Retry-After"))

	status, again, w := d.submit("ann", "k", spec)
	require.Equal(t, http.StatusOK, status, w.Body.String())
	require.Equal(t, first, again)
	require.Equal(t, "/v1/runs/"+first, w.Header().Get("Location"))

	status, _, w = d.submit("ann", "k", strings.Replace(spec, `"r"`, `"changed"`, 1))
	require.Equal(t, http.StatusConflict, status)
	require.Contains(t, w.Body.String(), "FY-RUN-002")
	require.Equal(t, 1, one[int](d.plane, `SELECT count(*) FROM forge.runs`))
}

// If a second caller uses the same idempotency key, it gets a separate run and learns nothing about the first caller's run.
func TestIdempotencyKeysAreScopedToTheCaller(t *testing.T) {
	t.Parallel()
	d := newRunsClient(newPlane(t), runner.APIConfig{})
	const spec = `{"name":"r","jobs":[{"name":"a","argv":["x"]}]}`
	status, ann, _ := d.submit("ann", "k", spec)
	require.Equal(t, http.StatusCreated, status)
	status, bob, _ := d.submit("bob", "k", spec)
	require.Equal(t, http.StatusCreated, status)
	require.NotEqual(t, ann, bob)
	status, cy, w := d.submit("cy", "k", strings.Replace(spec, `"r"`, `"other"`, 1))
	require.Equal(t, http.StatusCreated, status, w.Body.String())
	for caller, want := range map[string]string{"ann": ann, "bob": bob} {
		status, again, _ := d.submit(caller, "k", spec)
		require.Equal(t, []any{http.StatusOK, want}, []any{status, again})
	}
	require.NotContains(t, []string{ann, bob}, cy)
}

// If a run's source archive was uploaded long ago, submitting the run rewrites the archive so that it
// is not garbage-collected. A retry of the same submission must succeed even if the archive is gone.
func TestSubmissionProtectsAnOldSourceArchiveFromGarbageCollection(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	blobs, err := artifact.Open(t.Context(), "file://"+dir, cluster.NewClusterID(), artifact.Options{})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, blobs.Close()) })
	d := newRunsClient(newPlane(t), runner.APIConfig{Blobs: blobs})
	stored, err := blobs.Put(t.Context(), strings.NewReader("a tree"), artifact.Want{})
	require.NoError(t, err)
	hex := strings.TrimPrefix(stored.Digest.String(), "sha256:")
	path := dir + "/blobs/sha256/" + hex[:2] + "/" + hex[2:]
	long := time.Now().Add(-100 * artifact.Fresh)
	require.NoError(t, os.Chtimes(path, long, long))

	spec := `{"name":"r","source":"` + stored.Digest.String() + `","jobs":[{"name":"a","argv":["x"]}]}`
	status, run, w := d.submit("ann", "k", spec)
	require.Equal(t, http.StatusCreated, status, w.Body.String())
	now, err := blobs.Stat(t.Context(), stored.Digest)
	require.NoError(t, err)
	require.Less(t, time.Since(now.Modified), artifact.Fresh)

	gone, err := blobs.Delete(t.Context(), stored.Digest, time.Now().Add(artifact.Fresh))
	require.NoError(t, err)
	require.True(t, gone)
	status, again, _ := d.submit("ann", "k", spec)
	require.Equal(t, []any{http.StatusOK, run}, []any{status, again})
	status, _, w = d.submit("ann", "new", spec)
	require.Equal(t, http.StatusUnprocessableEntity, status)
	require.Contains(t, w.Body.String(), "FY-RUN-004")
}

func TestResubmissionFromAFreshCheckoutIsIdempotent(t *testing.T) {
	t.Parallel()
	blobs, err := artifact.Open(t.Context(), "file://"+t.TempDir(), cluster.NewClusterID(), artifact.Options{})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, blobs.Close()) })
	d := newRunsClient(newPlane(t), runner.APIConfig{Blobs: blobs, Limits: runapi.QueueLimits{Queue: 2}})
	seen := map[artifactmodel.Digest]bool{}
	checkout := func(name, content string, mode os.FileMode) (spec string) {
		dir := t.TempDir()
		file := filepath.Join(dir, name)
		require.NoError(t, os.WriteFile(file, []byte(content), mode))
		require.NoError(t, os.Chtimes(file, time.Time{}, time.Unix(int64(1e9+len(seen)), 0)))
		var packed bytes.Buffer
		_, err := artifact.PackTree(t.Context(), dir, artifact.PackOptions{Modes: true, Times: true}, &packed)
		require.NoError(t, err)
		source, err := blobs.Put(t.Context(), &packed, artifact.Want{})
		require.NoError(t, err)
		require.False(t, seen[source.Digest], "each checkout has a digest of its own")
		seen[source.Digest] = true
		return `{"name":"r","source":"` + source.Digest.String() + `","jobs":[{"name":"a","argv":["x"]}]}`
	}
	status, first, w := d.submit("ann", "k", checkout("file", "hello", 0o644))
	require.Equal(t, http.StatusCreated, status, w.Body.String())
	for _, mode := range []os.FileMode{0o644, 0o600} {
		status, again, w := d.submit("ann", "k", checkout("file", "hello", mode))
		require.Equal(t, []any{http.StatusOK, first}, []any{status, again}, w.Body.String())
		d.submit("ann", "fills the queue", checkout("other", "", 0o644))
	}
	for what, spec := range map[string]string{
		"content":    checkout("file", "hullo", 0o644),
		"name":       checkout("fill", "hello", 0o644),
		"executable": checkout("file", "hello", 0o755),
		"command":    strings.Replace(checkout("file", "hello", 0o644), `"x"`, `"y"`, 1),
	} {
		status, _, w := d.submit("ann", "k", spec)
		require.Equal(t, http.StatusConflict, status, what)
		require.Contains(t, w.Body.String(), "FY-RUN-002", what)
	}
	require.Equal(t, 2, one[int](d.plane, `SELECT count(*) FROM forge.runs`))
}
