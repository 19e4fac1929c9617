//go:build e2e

// This file tests the S3 store on a real server, in a bucket with Object Lock.

package artifact

import (
	"bytes"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/testkit/miniotest"
)

// ages makes stored objects look older by rewriting the timestamps in the server's responses, because the server's clock cannot be set.
type ages struct {
	mu sync.Mutex
	of map[string]time.Duration // the extra age of each object, by key
}

func (a *ages) pass(d time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for key := range a.of {
		a.of[key] += d
	}
}

var listedObject = regexp.MustCompile(`<Key>([^<]+)</Key><LastModified>([^<]+)`)

func (a *ages) modify(resp *http.Response) error {
	_, key, _ := strings.Cut(strings.TrimPrefix(resp.Request.URL.Path, "/"), "/")
	if key == "" {
		return a.modifyListing(resp)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if method := resp.Request.Method; resp.StatusCode == http.StatusOK && (method == http.MethodPut || method == http.MethodPost) {
		a.of[key] = 0
	}
	if at, err := http.ParseTime(resp.Header.Get("Last-Modified")); err == nil {
		resp.Header.Set("Last-Modified", at.Add(-a.of[key]).Format(http.TimeFormat))
	}
	return nil
}

func (a *ages) modifyListing(resp *http.Response) error {
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return err
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	body = listedObject.ReplaceAllFunc(body, func(entry []byte) []byte {
		m := listedObject.FindSubmatch(entry)
		key, _ := url.QueryUnescape(string(m[1])) // This cannot fail, because the server wrote the key and the time.
		at, _ := time.Parse(time.RFC3339, string(m[2]))
		return bytes.Replace(entry, m[2], at.Add(-a.of[key]).AppendFormat(nil, time.RFC3339), 1) // Use whole seconds, as HTTP headers do.
	})
	resp.Header.Set("Content-Length", strconv.Itoa(len(body)))
	err, resp.Body = resp.Body.Close(), io.NopCloser(bytes.NewReader(body))
	return err
}

func init() { realServer = newMinioRig }

func newMinioRig(t testing.TB) *rig {
	a := &ages{of: map[string]time.Duration{}}
	bucket := miniotest.New(t, a.modify)
	r := &rig{url: bucket.URL, own: cluster.NewClusterID(), pass: a.pass}
	r.rot = func(d model.Digest) {
		c, _, err := r.Store.(*s3Store).newest(t.Context(), d)
		require.NoError(t, err)
		b, err := ReadAll(t.Context(), r.Store, d, 1<<30)
		require.NoError(t, err)
		b[len(b)/2] ^= 1
		_, err = bucket.Client.PutObject(t.Context(), bucket.Name, c.key, bytes.NewReader(b), int64(len(b)), minio.PutObjectOptions{SendContentMd5: true})
		require.NoError(t, err)
	}
	var err error
	r.Store, err = r.open(t, r.own)
	require.NoError(t, err)
	return r
}
