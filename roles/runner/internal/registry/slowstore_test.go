// These tests push to a registry whose storage is slow, with a client that times out after 30 s, as Docker does. They run in virtual time.

package registry

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/runner/internal/transfer"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wiretest"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// slowFleet is a daemon whose artifact store takes time.
type slowFleet struct {
	claim, put time.Duration
	refusal    *wire.Refused // the error for the blob "layer"
	blobs      sync.Map
}

func (f *slowFleet) serve(ctx context.Context, request wire.Transfer, s wire.TransferStream) {
	if request.ClaimBlob != nil {
		_ = backoff.Sleep(ctx, f.claim)
		_ = s.Send(ctx, wire.Frame{Ready: &wire.Ready{Absent: true}})
		return
	}
	_ = s.Send(ctx, wire.Frame{Ready: &wire.Ready{}})
	blob, err := io.ReadAll(s.Reader(ctx))
	switch {
	case err != nil || backoff.Sleep(ctx, f.put) != nil:
	case f.refusal != nil && string(blob) == "layer":
		_ = s.Send(ctx, wire.Frame{Refused: f.refusal})
	default:
		f.blobs.Store(digest.FromBytes(blob), true)
		_ = s.Send(ctx, wire.Frame{Done: &wire.Done{}})
	}
}

// oneConn is a listener that accepts one connection.
type oneConn struct{ conn net.Conn }

func (l *oneConn) Accept() (net.Conn, error) {
	conn := l.conn
	l.conn = nil
	if conn == nil {
		return nil, net.ErrClosed
	}
	return conn, nil
}

func (*oneConn) Close() error   { return nil }
func (*oneConn) Addr() net.Addr { return &net.TCPAddr{} }

// newImpatientJob returns a fake job that is connected to a registry backed by store. The connection
// is in memory, because virtual time does not advance while a goroutine reads from a real socket.
func newImpatientJob(t *testing.T, store Store) job {
	session := newSession(t.Context(), store, t.TempDir())
	session.Address, session.Password, session.forget = "agent", "password", func() {}
	t.Cleanup(session.Close)
	server := &Server{sessions: map[string]*Session{session.Password: session}}
	dial := func(context.Context, string, string) (net.Conn, error) {
		near, far := net.Pipe()
		_ = http.Serve(&oneConn{far}, server) // Serve returns at once, but its goroutine continues to serve the connection.
		return near, nil
	}
	transport := &http.Transport{DialContext: dial, DisableKeepAlives: true, ResponseHeaderTimeout: 30 * time.Second}
	return job{Session: session, t: t, client: &http.Client{Transport: transport}}
}

func TestImagePushDoesNotWaitForASlowArtifactStore(t *testing.T) {
	for name, c := range map[string]struct {
		fleet   *slowFleet
		failure string // the error expected when the job finishes
	}{
		"a minute for each layer":    {fleet: &slowFleet{put: time.Minute}},
		"a minute for each question": {fleet: &slowFleet{claim: time.Minute, put: time.Minute}},
		"a layer is refused later":   {&slowFleet{put: time.Minute, refusal: &wire.Refused{Reason: "too large"}}, "too large"},
		"the store stays full":       {&slowFleet{refusal: &wire.Refused{Reason: "no space", Retry: true}}, "no space"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				streams := transfer.NewStreams(wiretest.Daemon(c.fleet.serve).Await)
				j := newImpatientJob(t, transfer.Client{Streams: streams, Timeout: time.Hour, SetNote: func(string) {}, Logger: slog.Default()})
				began := time.Now()
				for _, blob := range []string{"layer", "config"} {
					d := digest.FromString(blob).String()
					j.expect("404", "HEAD", "/v2/a/blobs/"+d, "")
					j.expect("201", "PUT", j.expect("202", "POST", uploads+"?mount="+d, "")+"?digest="+d, blob)
					j.expect("200", "HEAD", "/v2/a/blobs/"+d, "")
				}
				j.expect("201", "PUT", "/v2/a/manifests/tag", `{"schemaVersion": 2, "config": `+describe("config")+`, "layers": [`+describe("layer")+`]}`)
				j.expect("200 layer", "GET", "/v2/a/blobs/"+digest.FromString("layer").String(), "")
				j.Revoke()

				ctx, cancel := context.WithTimeout(t.Context(), 30*time.Minute)
				defer cancel()
				blobs, err := j.Blobs(ctx, j.Pushes()[0].Image)
				require.GreaterOrEqual(t, time.Since(began), time.Minute, "the job's end has waited")
				if c.failure != "" {
					require.ErrorContains(t, err, c.failure)
					return
				}
				require.NoError(t, err)
				require.Len(t, blobs, 3)
				for _, d := range blobs {
					_, stored := c.fleet.blobs.Load(d)
					require.True(t, stored)
				}
			})
		})
	}
}

// tricklingStore is a slow fake Store that claims to have every blob. It sends a blob in two halves, and waits a minute before each.
type tricklingStore struct {
	Store
	verdict error
}

const half = 1 << 20

func (tricklingStore) Claim(context.Context, digest.Digest) (int64, bool, error) {
	return 2 * half, true, nil
}

func (s tricklingStore) Get(_ context.Context, _ digest.Digest, w io.Writer) error {
	for range 2 {
		time.Sleep(time.Minute)
		if _, err := w.Write(make([]byte, half)); err != nil {
			return err
		}
	}
	time.Sleep(time.Second)
	return s.verdict
}

func TestRegistryStreamsABlobWhileItIsStillDownloading(t *testing.T) {
	for name, c := range map[string]struct {
		ranged            string
		bytes             int
		verdict, ofClient error
	}{
		"intact":  {bytes: 2 * half},
		"resumed": {ranged: "bytes=100-", bytes: 2*half - 100},
		"damaged": {bytes: 2 * half, verdict: errors.New("damaged"), ofClient: io.ErrUnexpectedEOF},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				j, began := newImpatientJob(t, tricklingStore{verdict: c.verdict}), time.Now()
				r, err := http.NewRequest("GET", "http://agent/v2/a/blobs/"+digest.FromString("layer").String(), nil)
				require.NoError(t, err)
				r.SetBasicAuth(User, j.Password)
				r.Header.Set("Range", c.ranged)
				resp, err := j.client.Do(r)
				require.NoError(t, err)
				defer resp.Body.Close()
				require.EqualValues(t, c.bytes, resp.ContentLength)
				_, err = io.CopyN(io.Discard, resp.Body, half/2)
				require.NoError(t, err)
				require.Equal(t, time.Minute, time.Since(began), "the first half does not wait for the second")
				_, err = io.Copy(io.Discard, resp.Body)
				require.Equal(t, c.ofClient, err)
				j.Revoke()
				require.Equal(t, c.verdict, j.BrokenDownload())
			})
		})
	}
}
