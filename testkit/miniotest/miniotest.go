// Package miniotest runs a real S3 server on loopback: one MinIO process for a test binary, and a bucket for each test.
package miniotest

import (
	"crypto/rand"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/programs"
)

// The server's credentials.
const (
	AccessKey = "access"
	SecretKey = "hunter2-never-shown"
)

// untilInputCloses is a shell script that runs a program and kills it when standard input closes. That happens when Stop
// is called or the test binary exits. Pdeathsig would kill the program too early, as soon as the parent thread exits.
const untilInputCloses = `trap '' INT TERM HUP; "$@" & read -r _; kill -9 $!; wait`

var server struct {
	sync.Mutex
	cmd          *exec.Cmd
	input        io.Closer
	dir, address string
}

// Bucket is a new bucket with Object Lock, behind a proxy of its own.
type Bucket struct {
	Name   string
	URL    string // s3://NAME/some/prefix?…
	Client *minio.Client
}

// New creates a bucket behind a proxy. The proxy refuses a PUT without a checksum, as AWS does under Object Lock. If the
// callback is not nil, it can modify the responses. The test is skipped if MinIO is not installed; see programs.Find.
func New(t testing.TB, modify func(*http.Response) error) Bucket {
	t.Helper()
	transport := &http.Transport{DisableKeepAlives: true} // Do not reuse connections, because MinIO may close one after it has refused a PUT.
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: start(t)})
	proxy.Transport, proxy.ModifyResponse = transport, modify
	proxy.ErrorHandler = func(w http.ResponseWriter, _ *http.Request, err error) {
		http.Error(w, err.Error(), http.StatusBadGateway)
	}
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPut && strings.Contains(strings.Trim(r.URL.Path, "/"), "/") && r.Header.Get("Content-MD5") == "" {
			http.Error(w, "<Error><Code>InvalidRequest</Code><Message>Object Lock needs Content-MD5</Message></Error>", http.StatusBadRequest)
			return
		}
		proxy.ServeHTTP(w, r)
	}))
	t.Cleanup(front.Close)
	endpoint, name := front.Listener.Addr().String(), strings.ToLower(rand.Text())
	client, err := minio.New(endpoint, &minio.Options{Creds: credentials.NewStaticV4(AccessKey, SecretKey, ""), Region: "us-east-1", Transport: transport})
	require.NoError(t, err)
	require.NoError(t, client.MakeBucket(t.Context(), name, minio.MakeBucketOptions{ObjectLocking: true}))
	mode, days, unit := minio.Governance, uint(1), minio.Days
	require.NoError(t, client.SetObjectLockConfig(t.Context(), name, &mode, &days, &unit))
	return Bucket{name, "s3://" + name + "/some/prefix?insecure=true&region=us-east-1&endpoint=" + endpoint, client}
}

// Copy copies the objects with one prefix to another.
func (b Bucket) Copy(t testing.TB, from, to string) {
	t.Helper()
	for listed := range b.Client.ListObjects(t.Context(), b.Name, minio.ListObjectsOptions{Prefix: from, Recursive: true}) {
		require.NoError(t, listed.Err)
		object, err := b.Client.GetObject(t.Context(), b.Name, listed.Key, minio.GetObjectOptions{})
		require.NoError(t, err)
		_, err = b.Client.PutObject(t.Context(), b.Name, to+listed.Key[len(from):], object, listed.Size, minio.PutObjectOptions{SendContentMd5: true})
		require.NoError(t, err)
		require.NoError(t, object.Close())
	}
}

// start returns the address of the server, which it starts at the first call.
func start(t testing.TB) string {
	t.Helper()
	program := programs.Find(t, "minio")
	server.Lock()
	defer server.Unlock()
	if server.cmd != nil {
		return server.address
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	server.address = l.Addr().String()
	require.NoError(t, l.Close())
	server.dir, err = os.MkdirTemp("", "minio")
	require.NoError(t, err)
	log, err := os.Create(filepath.Join(server.dir, "log"))
	require.NoError(t, err)
	defer log.Close()
	cmd := exec.Command("/bin/sh", "-c", untilInputCloses, "sh", program, "server", "--address", server.address, filepath.Join(server.dir, "data"))
	cmd.Env = []string{"HOME=" + server.dir, "MINIO_ROOT_USER=" + AccessKey, "MINIO_ROOT_PASSWORD=" + SecretKey, "MINIO_UPDATE=off", "MINIO_BROWSER=off", "MINIO_CI_CD=on"}
	cmd.Stdout, cmd.Stderr = log, log
	server.input, err = cmd.StdinPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	server.cmd = cmd
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: 5 * time.Second}
	require.EventuallyWithT(t, func(c *assert.CollectT) {
		said, _ := os.ReadFile(log.Name())
		resp, err := client.Get("http://" + server.address + "/minio/health/cluster")
		require.NoError(c, err, "%s", said)
		defer resp.Body.Close()
		require.Equal(c, http.StatusOK, resp.StatusCode, "%s", said)
	}, time.Minute, 100*time.Millisecond)
	return server.address
}

// Stop ends the server, if one was started, and removes its data. Call it when the binary's tests have ended.
func Stop() {
	server.Lock()
	defer server.Unlock()
	if server.cmd != nil {
		_ = server.input.Close()     // The error is ignored, because the shell may have exited already.
		_ = server.cmd.Wait()        // Waiting for the shell is enough, because the shell waits for MinIO.
		_ = os.RemoveAll(server.dir) // The error is ignored, because only a temporary directory would be left behind.
		server.cmd = nil
	}
}
