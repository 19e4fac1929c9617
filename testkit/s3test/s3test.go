// Package s3test is an S3 server on loopback whose requests a test can intercept.
package s3test

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/release/model"
)

const bucket = "releases"

// Interceptor handles a request instead of the fake S3 server. It may pass the request on to the server.
type Interceptor func(w http.ResponseWriter, r *http.Request, server http.Handler)

// Server is an S3 server with one bucket.
type Server struct {
	URL       string // the URL of a publisher in the bucket
	t         testing.TB
	backend   *s3mem.Backend
	intercept atomic.Pointer[Interceptor]
}

// New starts a server that stops with the test.
func New(t testing.TB) *Server {
	s := &Server{t: t, backend: s3mem.New()}
	require.NoError(t, s.backend.CreateBucket(bucket))
	fake := gofakes3.New(s.backend).Server()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if f := s.intercept.Load(); f != nil && *f != nil {
			(*f)(w, r, fake)
			return
		}
		fake.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	s.URL = "s3://" + bucket + "/site?insecure=true&endpoint=" + strings.TrimPrefix(server.URL, "http://")
	return s
}

// Intercept routes all later requests through f; nil ends that.
func (s *Server) Intercept(f Interceptor) { s.intercept.Store(&f) }

// Object returns the content of an object in the bucket. The key is relative to the publisher's prefix, "site/".
func (s *Server) Object(key string) string {
	s.t.Helper()
	o, err := s.backend.GetObject(bucket, "site/"+key, nil)
	require.NoError(s.t, err)
	defer o.Contents.Close()
	content, err := io.ReadAll(o.Contents)
	require.NoError(s.t, err)
	return string(content)
}

// Pointer reads a channel's pointer file, which names its current release, from the bucket. The channel is given as PROJECT/CHANNEL.
func (s *Server) Pointer(channel string) (p model.Pointer) {
	s.t.Helper()
	require.NoError(s.t, json.Unmarshal([]byte(s.Object(channel+".json")), &p))
	return p
}

// Has reports whether the test bucket contains the object "site/" + key.
func (s *Server) Has(key string) bool {
	_, err := s.backend.HeadObject(bucket, "site/"+key)
	return err == nil
}
