// This file contains the test fixture: a standalone daemon with a directory, a bucket and a webhook in its configuration, and the command line that calls
// it.

package release_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
	"github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/testkit/channels"
	"github.com/forgeyard/forgeyard/testkit/pgtest"
	"github.com/forgeyard/forgeyard/testkit/s3test"
)

type standalone struct {
	t                *testing.T
	db               *pgtest.Database
	dir              string
	endpoint, socket string
	s3               *s3test.Server

	hookStatus atomic.Int32 // the status with which the receiver responds
	mu         sync.Mutex
	hooks      []string        // versions that the receiver accepted
	bodies     map[string]bool // the bodies of all requests
}

func newStandalone(t *testing.T, moreConfig string) *standalone {
	t.Parallel()
	dir, err := os.MkdirTemp("", "release") // The path must be short enough for a Unix socket.
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, os.RemoveAll(dir)) })
	s := &standalone{t: t, db: pgtest.New(t), dir: dir, s3: s3test.New(t), bodies: map[string]bool{}}
	s.hookStatus.Store(http.StatusOK)
	receiver := httptest.NewServer(http.HandlerFunc(s.receive))
	t.Cleanup(receiver.Close)
	loaded, err := config.Load(config.Options{File: s.write("forgeyard.ron", fmt.Sprintf(`(
		data_dir: %q, cas: (url: %q), postgres: (owner: %q, app: %q), %s
		release: (publishers: [
			Directory(name: "downloads", path: %q),
			S3(name: "bucket", url: %q, access_key: File(%[9]q), secret_key: File(%[9]q)),
			Webhook(name: "notify", url: %[8]q, secret: File(%[9]q)),
		]))`, dir, "file://"+s.path("cas"), s.db.Owner, s.db.App, moreConfig, s.path("downloads"), s.s3.URL, receiver.URL, s.write("secret", "s3cret\n")))})
	require.NoError(t, err)
	out := daemon.Outside{Logger: slog.New(slog.DiscardHandler), Now: time.Now, Exit: func(_ int, reason string) { t.Error(reason) }}
	out.API, err = net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	out.Admin, err = net.Listen("unix", loaded.Admin.Socket)
	require.NoError(t, err)
	s.endpoint, s.socket = "http://"+out.API.Addr().String(), "unix://"+loaded.Admin.Socket
	require.NoError(t, os.MkdirAll(loaded.IdentityDir(), 0o700))
	d := daemon.New(loaded.Config, daemon.Start{}, out)
	t.Cleanup(func() { require.NoError(t, d.Stop(context.Background())) })
	require.NoError(t, d.Start(t.Context()))
	s.eventually(func() bool { return s.run("list").code == 0 })
	return s
}

func (s *standalone) receive(w http.ResponseWriter, r *http.Request) {
	var body struct{ Data model.Pointer }
	status := int(s.hookStatus.Load())
	text, _ := io.ReadAll(r.Body) // The read error is ignored, because a truncated body is not valid JSON anyway.
	s.mu.Lock()
	defer s.mu.Unlock()
	s.bodies[string(text)] = true
	if json.Unmarshal(text, &body) == nil && status == http.StatusOK {
		s.hooks = append(s.hooks, body.Data.Version)
	}
	if status == http.StatusTooManyRequests {
		w.Header().Set("Retry-After", "3600")
	}
	w.WriteHeader(status)
}

func (s *standalone) awaitHooks(versions string) {
	s.t.Helper()
	s.eventually(func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		return strings.Join(s.hooks, " ") == versions
	})
}

func (s *standalone) eventually(ok func() bool) {
	s.t.Helper()
	require.Eventually(s.t, ok, time.Minute, 20*time.Millisecond)
}

func (s *standalone) path(name string) string { return filepath.Join(s.dir, name) }

func (s *standalone) write(name, content string) string {
	require.NoError(s.t, os.MkdirAll(filepath.Dir(s.path(name)), 0o755))
	require.NoError(s.t, os.WriteFile(s.path(name), []byte(content), 0o644))
	return s.path(name)
}

func (s *standalone) read(name string) string {
	content, err := os.ReadFile(s.path(name))
	require.NoError(s.t, err)
	return string(content)
}

type outcome struct {
	code     int
	out, err string
}

func runCLI(ctx context.Context, endpoints, line string) outcome {
	var out, errs bytes.Buffer
	code := cli.Run(ctx, cli.IO{Out: &out, Err: &errs, Environ: []string{"FORGEYARD_ENDPOINTS=" + endpoints}}, cli.Deps{}, strings.Fields(line))
	return outcome{code, out.String(), errs.String()}
}

// run runs "forgeyard release" with the arguments in the given line.
func (s *standalone) run(line string) outcome {
	return runCLI(s.t.Context(), s.endpoint, "release --timeout 1m "+line)
}

func (s *standalone) ok(line string) string {
	s.t.Helper()
	o := s.run(line)
	require.Zero(s.t, o.code, "%s: %s%s", line, o.out, o.err)
	return o.out
}

// refused requires the command to fail with a message that contains each of the texts.
func (s *standalone) refused(line string, texts ...string) {
	s.t.Helper()
	o := s.run(line)
	require.NotZero(s.t, o.code, line)
	for _, text := range texts {
		require.Contains(s.t, o.err, text, line)
	}
}

// promotion runs a command and returns the promotion that it prints, whatever its exit code.
func (s *standalone) promotion(line string) (p model.Promotion) {
	s.t.Helper()
	o := s.run(line + " -o json")
	require.NoError(s.t, json.Unmarshal([]byte(o.out), &p), o.err)
	return p
}

// create makes releases of app with one file each.
func (s *standalone) create(versions ...string) {
	for _, v := range versions {
		s.ok("create app " + v + " --file " + s.write("build/app", "content of "+v))
	}
}

func (s *standalone) pointer(channel string) model.Pointer {
	p, err := channels.ReadPointer(s.path("downloads/" + channel + ".json"))
	require.NoError(s.t, err)
	return p
}

func (s *standalone) connect(dsn string) *pgx.Conn {
	c, err := pgx.Connect(s.t.Context(), dsn)
	require.NoError(s.t, err)
	s.t.Cleanup(func() { _ = c.Close(context.Background()) })
	return c
}

// column returns the one text column of a query.
func (s *standalone) column(sql string) []string {
	rows, _ := s.connect(s.db.Super).Query(s.t.Context(), sql)
	texts, err := pgx.CollectRows(rows, pgx.RowTo[string])
	require.NoError(s.t, err)
	return texts
}

// request calls the API without the command line's own checks.
func (s *standalone) request(method, path, body string) (int, string) {
	r, err := http.NewRequest(method, s.endpoint+path, strings.NewReader(body))
	require.NoError(s.t, err)
	r.Header.Set("Content-Type", "application/json")
	resp, err := http.DefaultClient.Do(r)
	require.NoError(s.t, err)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	require.NoError(s.t, err)
	return resp.StatusCode, string(text)
}

func TestChannelRefusesABucketWithoutConditionalWrites(t *testing.T) {
	s := newStandalone(t, "")
	s.s3.Intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if r.Header.Get("If-None-Match")+r.Header.Get("If-Match") == "" {
			next.ServeHTTP(w, r)
			return
		}
		w.WriteHeader(http.StatusNotImplemented)
	})
	s.refused("channel set app/stable --publish bucket", "publisher bucket cannot be used", "conditional writes", "501")
	s.ok("channel set app/stable --publish downloads")
}
