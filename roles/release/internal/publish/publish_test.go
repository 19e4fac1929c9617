// This file tests the publishers: the contract that the directory and S3 publishers share, a paused writer in a directory, the probe of S3's conditional
// writes, and webhook signatures.

package publish

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/artifact"
	artifactmodel "github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/release/internal/signature"
	"github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/testkit/miniotest"
	"github.com/forgeyard/forgeyard/testkit/s3test"
)

func pointer(version string) model.Pointer {
	return model.Pointer{Project: "app", Channel: "stable", Version: version, Promotion: "p" + version, Cluster: "c"}
}

func putText(ctx context.Context, p model.Publisher, text string) error {
	f := model.File{Name: "bin/a+b ü", Size: int64(len(text)), Digest: artifactmodel.DigestOf([]byte(text)), Mode: model.Regular}
	return p.PutFile(ctx, "app", "1+build", f, func(context.Context) (io.ReadCloser, error) { return io.NopCloser(strings.NewReader(text)), nil })
}

func newBucket(t *testing.T, url string) *S3 {
	s, err := NewS3(url, artifact.Credentials{AccessKey: miniotest.AccessKey, SecretKey: miniotest.SecretKey}, http.DefaultTransport)
	require.NoError(t, err)
	return s
}

// likeCeph makes a fake bucket behave like Ceph, which compares If-Match with the unquoted ETag, so that a quoted one never matches.
func likeCeph(w http.ResponseWriter, r *http.Request, next http.Handler) {
	if etag := r.Header.Get("If-Match"); strings.Contains(etag, `"`) {
		r.Header.Set("If-Match", `"other"`)
	} else if etag != "" {
		r.Header.Set("If-Match", `"`+etag+`"`)
	}
	next.ServeHTTP(w, r)
}

func TestPublishersMeetTheirContract(t *testing.T) {
	ceph := s3test.New(t)
	ceph.Intercept(likeCeph)
	keepsTheContract(t, map[string]func(*testing.T) model.Publisher{
		"directory":       func(t *testing.T) model.Publisher { return NewDirectory(t.TempDir()) },
		"S3":              func(t *testing.T) model.Publisher { return newBucket(t, s3test.New(t).URL) },
		"Ceph's If-Match": func(t *testing.T) model.Publisher { return newBucket(t, ceph.URL) },
	})
}

// keepsTheContract checks that each publisher meets the contract of model.Publisher.
func keepsTheContract(t *testing.T, publishers map[string]func(*testing.T) model.Publisher) {
	for name, open := range publishers {
		t.Run(name, func(t *testing.T) {
			ctx, p := t.Context(), open(t)
			require.NoError(t, putText(ctx, p, "one"))
			require.NoError(t, putText(ctx, p, "one"))
			require.ErrorIs(t, putText(ctx, p, "two"), model.ErrRefused)
			remove := func(text string) {
				f := model.File{Name: "bin/a+b ü", Size: 3, Digest: artifactmodel.DigestOf([]byte(text))}
				require.NoError(t, p.(model.Remover).RemoveFile(ctx, "app", "1+build", f))
			}
			remove("two")
			require.ErrorIs(t, putText(ctx, p, "two"), model.ErrRefused, "a file with other content is not removed")
			remove("one")
			remove("one")
			require.NoError(t, putText(ctx, p, "two"))
			for round := range 3 {
				_, revision, err := p.ReadPointer(ctx, "app", "stable")
				require.NoError(t, err)
				require.Equal(t, round == 0, revision == "")
				errs := make([]error, 6)
				var all sync.WaitGroup
				for i := range errs {
					all.Go(func() { errs[i] = p.SwapPointer(ctx, pointer(fmt.Sprint(round, ".", i)), revision) })
				}
				all.Wait()
				got, _, err := p.ReadPointer(ctx, "app", "stable")
				require.NoError(t, err)
				for i, err := range errs {
					if got.Version == fmt.Sprint(round, ".", i) {
						require.NoError(t, err)
					} else {
						require.ErrorIs(t, err, model.ErrPointerChanged, "only one writer wins")
					}
				}
			}
		})
	}
}

func TestPausedPublisherCannotOverwriteANewerChannelPointer(t *testing.T) {
	for _, linked := range []bool{false, true} {
		dir, ctx := t.TempDir(), t.Context()
		paused, successor := NewDirectory(dir), NewDirectory(dir)
		paused.link = func(old, new string) error {
			if linked {
				require.NoError(t, os.Link(old, new))
			}
			_, revision, err := successor.ReadPointer(ctx, "app", "stable")
			require.NoError(t, err)
			require.NoError(t, successor.SwapPointer(ctx, pointer("new"), revision))
			if linked {
				return nil
			}
			return os.Link(old, new)
		}
		require.ErrorIs(t, paused.SwapPointer(ctx, pointer("old"), ""), model.ErrPointerChanged)
		text, err := os.ReadFile(filepath.Join(dir, "app", "stable.json"))
		require.NoError(t, err)
		require.Contains(t, string(text), `"version": "new"`)
	}
}

func TestDirectoryPublisherRefusesUnusablePaths(t *testing.T) {
	dir := t.TempDir()
	require.ErrorContains(t, putText(t.Context(), NewDirectory(filepath.Join(dir, "unmounted", "site")), "x"), "refused: the parent")
	require.NoError(t, os.Mkdir(filepath.Join(dir, "app"), 0o755))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "app", "stable.json"), []byte(`{"latest":"7"}`), 0o644))
	_, _, err := NewDirectory(dir).ReadPointer(t.Context(), "app", "stable")
	require.ErrorIs(t, err, model.ErrRefused, "somebody else's file is left alone")
}

func TestBucketThatIgnoresConditionalWritesIsRefused(t *testing.T) {
	for _, header := range []string{"If-Match", "If-None-Match"} {
		server := s3test.New(t)
		server.Intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
			r.Header.Del(header)
			next.ServeHTTP(w, r)
		})
		err := putText(t.Context(), newBucket(t, server.URL), "x")
		require.ErrorIs(t, err, model.ErrRefused)
		require.ErrorContains(t, err, "ignores conditional writes")
	}
}

func TestPublisherExplainsThatABucketLacksConditionalWrites(t *testing.T) {
	server := s3test.New(t)
	require.NoError(t, newBucket(t, server.URL).CheckConditions(t.Context()))
	server.Intercept(func(w http.ResponseWriter, _ *http.Request, _ http.Handler) { w.WriteHeader(http.StatusNotImplemented) })
	require.ErrorContains(t, newBucket(t, server.URL).CheckConditions(t.Context()), "does not implement conditional writes")
	require.ErrorIs(t, putText(t.Context(), newBucket(t, server.URL), "x"), model.ErrRefused)

	server.Intercept(func(w http.ResponseWriter, _ *http.Request, _ http.Handler) { w.WriteHeader(http.StatusBadGateway) })
	require.NoError(t, newBucket(t, server.URL).CheckConditions(t.Context()), "a bucket that is down may be suitable")
}

func TestRateLimitedBucketProbeIsRetried(t *testing.T) {
	t.Parallel()
	server := s3test.New(t)
	var writes atomic.Int32
	server.Intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if r.Method == http.MethodPut && writes.Add(1) == 2 { // Rate-limit the probe's second write, which follows the first immediately.
			w.WriteHeader(http.StatusTooManyRequests)
			return
		}
		next.ServeHTTP(w, r)
	})
	require.NoError(t, putText(t.Context(), newBucket(t, server.URL), "x"))
}

func TestPublisherRefusesABucketWithBrokenIfMatch(t *testing.T) {
	server := s3test.New(t)
	server.Intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if r.Header.Get("If-Match") != "" {
			r.Header.Set("If-Match", `"other"`)
		}
		next.ServeHTTP(w, r)
	})
	err := putText(t.Context(), newBucket(t, server.URL), "x")
	require.ErrorIs(t, err, model.ErrRefused)
	require.ErrorContains(t, err, "refuses a write whose If-Match is right")
}

func TestWebhookPublisherSendsSignedRequests(t *testing.T) {
	var status atomic.Int32
	var last atomic.Pointer[http.Request]
	keys, err := signature.Parse("key")
	require.NoError(t, err)
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		last.Store(r)
		w.Header().Set("Location", "/elsewhere")
		if r.Header.Get("webhook-signature") != keys.Sign(r.Header.Get("webhook-id"), r.Header.Get("webhook-timestamp"), body) {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		w.WriteHeader(int(status.Load()))
		fmt.Fprint(w, "Cannot POST ", r.URL)
	}))
	n, err := NewWebhook(receiver.URL+"/hidden", receiver.URL+"/seen/{id}", "whsec_a2V5", http.DefaultTransport)
	require.NoError(t, err)
	for code, want := range map[int32]string{204: "<nil>", 302: "the receiver", 401: "the receiver", 404: "the receiver", 410: "refused: ", 429: "the receiver", 500: "the receiver"} {
		status.Store(code)
		require.Regexp(t, "^"+want, fmt.Sprint(n.Notify(t.Context(), "id-1", pointer("1"))), code)
		require.Equal(t, "/hidden", last.Load().URL.Path)
	}
	for code, want := range map[int32]bool{200: true, 404: false, 500: false} {
		status.Store(code)
		received, err := n.(model.Inspector).Received(t.Context(), "id-1")
		require.Equal(t, []bool{want, code == 500}, []bool{received, err != nil})
		require.Equal(t, "/seen/id-1", last.Load().URL.Path)
	}
	status.Store(http.StatusNotFound)
	err = n.Notify(t.Context(), "id.1", pointer("1"))
	require.ErrorContains(t, err, "Cannot POST /REDACTED")
	require.Equal(t, "id~1", last.Load().Header.Get("webhook-id"))
	receiver.Close()
	err = n.Notify(t.Context(), "id-1", pointer("1"))
	require.Error(t, err)
	require.NotContains(t, err.Error(), "hidden")
}

func TestWebhookBackoffDependsOnStatusAndRetryAfter(t *testing.T) {
	for _, c := range []struct {
		status int
		after  string
		pause  time.Duration
	}{
		{500, "", 0}, {429, "", overloadPause}, {504, "soon", overloadPause}, {503, "120", 2 * time.Minute}, {503, "999999999", maxPause},
		{503, time.Now().Add(time.Hour).UTC().Format(http.TimeFormat), time.Hour}, {503, "Mon, 01 Jan 2001 00:00:00 GMT", 0},
	} {
		require.InEpsilon(t, c.pause+1, pauseOf(&http.Response{StatusCode: c.status, Header: http.Header{"Retry-After": {c.after}}})+1, 0.05, c)
	}
}

func TestEachChannelFileWriteGetsADistinctModTime(t *testing.T) {
	dir := t.TempDir()
	d, server, modified := NewDirectory(dir), http.FileServer(http.Dir(dir)), ""
	for i := range 5 {
		_, revision, err := d.ReadPointer(t.Context(), "app", "stable")
		require.NoError(t, err)
		require.NoError(t, d.SwapPointer(t.Context(), pointer(fmt.Sprint(i)), revision))
		r, w := httptest.NewRequest(http.MethodGet, "/app/stable.json", nil), httptest.NewRecorder()
		r.Header.Set("If-Modified-Since", modified)
		server.ServeHTTP(w, r)
		require.Equal(t, http.StatusOK, w.Code, "pointer %d", i)
		modified = w.Header().Get("Last-Modified")
	}
}
