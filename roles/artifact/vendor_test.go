// This file tests the S3 store against buckets that imitate the limitations of S3 vendors. It checks
// which requests are sent, how often, and how refusals are reported.

package artifact

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/artifact/internal/s3http"
	"github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// interceptor sees a request before the server does, and reports whether it has answered it.
type interceptor = func(http.ResponseWriter, *http.Request) (served bool)

// The next three functions simulate vendors' limits. They duplicate testkit/internal/farbucket, which this package may not import.

func delayed(by time.Duration) interceptor {
	return func(http.ResponseWriter, *http.Request) bool { <-time.After(by); return false }
}

func withoutConditions(w http.ResponseWriter, r *http.Request) bool {
	return r.Method == http.MethodPut && r.Header.Get("If-None-Match")+r.Header.Get("If-Match") != "" && answer(w, http.StatusNotImplemented, "NotImplemented")
}

func oneWriteASecond() interceptor {
	var mu sync.Mutex
	written := map[string]time.Time{}
	return func(w http.ResponseWriter, r *http.Request) bool {
		mu.Lock()
		defer mu.Unlock()
		if r.Method != http.MethodPut {
			return false
		}
		if time.Since(written[r.RequestURI]) < time.Second {
			return answer(w, http.StatusTooManyRequests, "TooManyRequests")
		}
		written[r.RequestURI] = time.Now()
		return false
	}
}

// requestsOf runs f, and returns the HTTP method of each request that the fake S3 server received meanwhile.
func (s *s3Rig) requestsOf(f func()) (methods []string) {
	var mu sync.Mutex
	s.intercept(func(_ http.ResponseWriter, r *http.Request) bool {
		mu.Lock()
		defer mu.Unlock()
		methods = append(methods, r.Method)
		return false
	})
	defer s.intercept(nil)
	f()
	mu.Lock()
	defer mu.Unlock()
	return methods
}

func TestEachCallSendsTheExpectedS3Requests(t *testing.T) {
	r := newS3Rig(t)
	k, err := KeptIn(r.Store)
	require.NoError(t, err)
	store := func() {
		_, err := k.Put(t.Context(), strings.NewReader("page"), Want{})
		require.NoError(t, err)
	}
	require.Equal(t, []string{"GET", "PUT"}, r.requestsOf(store), "a new blob")
	require.Equal(t, []string{"GET", "GET"}, r.requestsOf(store), "a fresh blob is verified, and nothing is written")
	require.Equal(t, []string{"GET"}, r.requestsOf(func() { cutoff(t, r, 0) }), "the time is in the Date header")
	require.Equal(t, []string{"GET"}, r.requestsOf(func() { require.NoError(t, r.Health(t.Context())) }), "a write has just succeeded")
}

func TestHealthCheckRepeatsItsTestWriteAfterAFailedWrite(t *testing.T) {
	r := newS3Rig(t)
	r.intercept(func(w http.ResponseWriter, req *http.Request) bool {
		return req.Method == http.MethodPut && answer(w, http.StatusForbidden, "AccessDenied")
	})
	_, err := r.Put(t.Context(), strings.NewReader("x"), Want{})
	require.ErrorIs(t, err, ErrRefused)
	require.ErrorIs(t, r.Health(t.Context()), ErrRefused)
	r.intercept(nil)
	require.NoError(t, r.Health(t.Context()))
}

func TestMultipartUploadSendsItsPartsConcurrently(t *testing.T) {
	r := newS3Rig(t)
	var arrived atomic.Int32
	both := make(chan struct{})
	r.intercept(func(_ http.ResponseWriter, req *http.Request) bool {
		if req.URL.Query().Has("partNumber") {
			if arrived.Add(1) == 2 {
				close(both)
			}
			select {
			case <-both:
			case <-time.After(s3http.AnswerTimeout / 2):
				t.Error("the second part waits for the first")
			}
		}
		return false
	})
	b := content(1, s3http.PartSize+1)
	put(t, r, b)
	require.EqualValues(t, 2, arrived.Load())
	holds(t, r, b)
}

func TestWriteNoteToleratesBucketRateLimits(t *testing.T) {
	sample.Long(t)
	t.Parallel()
	notes := newVendorRig(t, oneWriteASecond()).s3()
	for _, text := range []string{"first", "second"} {
		require.NoError(t, notes.WriteNote(t.Context(), "site", []byte(text)))
	}
	got, err := notes.ReadNote(t.Context(), "site")
	require.NoError(t, err)
	require.Equal(t, "second", string(got))
}

func TestStoreRefusesASecondClusterEvenWithoutConditionalWrites(t *testing.T) {
	sample.Long(t)
	t.Parallel()
	r := newVendorRig(t, withoutConditions)
	put(t, r, []byte("ours"))
	_, err := r.open(t, cluster.NewClusterID())
	require.ErrorIs(t, err, ErrOtherCluster)
	require.NoError(t, r.Health(t.Context()))
}

// clientMessage returns what a client of the API sees of an error.
func clientMessage(err error) string {
	_, problem := access.Explain(err)
	return problem.Message + "; " + problem.Hint
}

func TestS3RefusalMessageIncludesItsCause(t *testing.T) {
	for name, c := range map[string]struct {
		status       int
		region, body string
		want         *cluster.Error
		says         []string
	}{
		"nginx's limit": {
			413, "", "<html>\r\n<head><title>413 Request Entity Too Large</title></head><body><hr><center>nginx</center></body></html>",
			ErrRefused, []string{"answered 413 Request Entity Too Large: nginx;", "client_max_body_size"},
		},
		"another region": {
			400, "", "<Error><Code>AuthorizationHeaderMalformed</Code><Message>wrong</Message><Region>eu-west-3</Region></Error>",
			ErrRefused, []string{"add region=eu-west-3 to its URL"},
		},
		"a redirect to the region": {301, "eu-north-1", "", ErrRefused, []string{"add region=eu-north-1 to its URL"}},
		"an unnamed region":        {400, "", "<Error><Code>InvalidRegionName</Code></Error>", ErrRefused, []string{"region=NAME"}},
		"replaced keys": {
			403, "", "<Error><Code>InvalidAccessKeyId</Code><Message>No such key.</Message></Error>",
			ErrRefused, []string{"403 Forbidden (InvalidAccessKeyId): No such key.", "files/daemon/environment"},
		},
		"an unknown refusal": {402, "", "<Error><Code>CapExceeded</Code><Message>Pay.</Message></Error>", ErrUnavailable, []string{"(CapExceeded): Pay."}},
	} {
		t.Run(name, func(t *testing.T) {
			r := newS3Rig(t)
			var log bytes.Buffer
			failures := 0
			s, err := Open(t.Context(), r.url, r.own, Options{
				Credentials: testCredentials, Logger: slog.New(slog.NewTextHandler(&log, nil)), Failed: func() { failures++ },
			})
			require.NoError(t, err)
			defer s.Close()
			r.intercept(func(w http.ResponseWriter, _ *http.Request) bool {
				w.Header().Set("X-Amz-Bucket-Region", c.region)
				w.WriteHeader(c.status)
				_, _ = io.WriteString(w, c.body)
				return true
			})
			_, err = s.Put(t.Context(), strings.NewReader("x"), Want{})
			require.ErrorIs(t, err, c.want)
			for _, text := range c.says {
				require.Contains(t, clientMessage(err), text)
			}
			require.Contains(t, log.String(), fmt.Sprint(c.status, " ", http.StatusText(c.status)))
			require.Positive(t, failures)
		})
	}
}

func TestS3ConnectionErrorMessageIncludesItsCause(t *testing.T) {
	t.Parallel()
	untrusted := httptest.NewUnstartedServer(http.NotFoundHandler())
	untrusted.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelError)
	untrusted.StartTLS()
	defer untrusted.Close()
	plain := httptest.NewServer(http.NotFoundHandler())
	defer plain.Close()
	for server, want := range map[*httptest.Server]string{untrusted: "certificate signed by unknown authority; give the bucket", plain: "insecure=true"} {
		err := TryBucket(t.Context(), "s3://yard?endpoint="+server.Listener.Addr().String(), Options{Credentials: testCredentials})
		require.ErrorIs(t, err, ErrUnavailable)
		require.Contains(t, clientMessage(err), want)
	}
	lookup := &net.OpError{Op: "dial", Err: &net.DNSError{Name: "s3.example.org", Err: "i/o timeout", IsTimeout: true}}
	require.Contains(t, clientMessage(explainS3(lookup)), "lookup s3.example.org: i/o timeout; check the endpoint")
	require.Contains(t, clientMessage(explainS3(context.DeadlineExceeded)), "did not answer in time")
}

func TestTryBucketDetectsAnUnusableBucket(t *testing.T) {
	refuse := func(status int, code string, matches func(*http.Request) bool) interceptor {
		return func(w http.ResponseWriter, r *http.Request) bool {
			if !matches(r) {
				return false
			}
			_, _ = io.Copy(io.Discard, r.Body)
			return answer(w, status, code)
		}
	}
	denied := func(method string) interceptor {
		return refuse(403, "AccessDenied", func(r *http.Request) bool { return r.Method == method })
	}
	for name, c := range map[string]struct {
		bucket interceptor
		want   string
	}{
		"an ordinary bucket":     {nil, ""},
		"no conditional writes":  {withoutConditions, ""},
		"keys that cannot write": {denied(http.MethodPut), "AccessDenied"},
		"keys that cannot read":  {denied(http.MethodGet), "AccessDenied"},
		"a limit of 1 MiB":       {refuse(413, "", func(r *http.Request) bool { return r.ContentLength > 1<<20 }), "413"},
	} {
		t.Run(name, func(t *testing.T) {
			r := newS3Rig(t)
			r.intercept(c.bucket)
			err := TryBucket(t.Context(), strings.Replace(r.url, "some/prefix", "new", 1), Options{Credentials: testCredentials})
			if c.want == "" {
				require.NoError(t, err)
			} else {
				require.ErrorContains(t, err, c.want)
			}
			objects, err := r.backend.ListBucket(bucket, nil, gofakes3.ListBucketPage{})
			require.NoError(t, err)
			for _, o := range objects.Contents {
				require.NotContains(t, o.Key, "new/", "the trial leaves nothing behind")
			}
		})
	}
}

func TestStatAllAgreesWithStat(t *testing.T) {
	for name, c := range map[string]struct{ others, mostRequests int }{
		"a small store is listed":             {0, 5},
		"a large store is asked for each one": {2500, 110},
	} {
		t.Run(name, func(t *testing.T) {
			r := newS3Rig(t)
			k, err := KeptIn(r.Store)
			require.NoError(t, err)
			area := k.(damageNoting).Store.(*s3Store)
			add := func(d model.Digest, b []byte) {
				meta := map[string]string{"Last-Modified": r.clock.Now().Format(http.TimeFormat)}
				_, err := r.backend.PutObject(bucket, area.folder(d)+"NONCE", meta, bytes.NewReader(b), int64(len(b)), nil)
				require.NoError(t, err)
			}
			for i := range c.others {
				add(model.DigestOf(fmt.Append(nil, "other", i)), []byte("x"))
			}
			var asked []model.Digest
			for i := range 100 {
				b := fmt.Append(nil, "file", i)
				if asked = append(asked, model.DigestOf(b)); i == 0 {
					add(asked[0], []byte("damaged"))
					require.ErrorIs(t, readThrough(t.Context(), k.(damageNoting), asked[0]), ErrCorrupt)
				} else if i%10 != 0 {
					add(asked[i], b)
				}
			}
			var found map[model.Digest]Blob
			requests := r.requestsOf(func() { found, err = StatAll(t.Context(), k, append(asked, asked[1])) })
			require.NoError(t, err)
			require.LessOrEqual(t, len(requests), c.mostRequests+2)
			require.Len(t, found, 90)
			for d, got := range found {
				want, err := k.Stat(t.Context(), d)
				require.NoError(t, err)
				require.Equal(t, want, got)
			}
		})
	}
}
