// This test runs transfers over connections that keep breaking, in virtual time.

package gateway

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/runner/internal/transfer"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wiretest"
)

// oneBlob is a store that holds the last complete upload.
type oneBlob struct {
	artifact.Kept
	content []byte
	taken   atomic.Int64 // the total number of bytes uploaded
}

func (o *oneBlob) Put(_ context.Context, r io.Reader, _ artifact.Want) (artifact.Blob, error) {
	content, err := io.ReadAll(r)
	o.taken.Add(int64(len(content)))
	if err == nil {
		o.content = content
	}
	return artifact.Blob{}, err
}

func (o *oneBlob) Get(context.Context, model.Digest) (io.ReadCloser, int64, error) {
	return io.NopCloser(bytes.NewReader(o.content)), int64(len(o.content)), nil
}

// breakingStream is a stream that fails after a set number of frames have been sent or received. If
// the field "silent" is true, the daemon does not notice the failure.
type breakingStream struct {
	wire.Frames
	left   int
	silent bool
}

var errBroken = errors.New("the connection has broken")

func (b *breakingStream) WriteFrame(ctx context.Context, frame []byte) error {
	if b.left--; b.left < 0 {
		return errBroken
	}
	return b.Frames.WriteFrame(ctx, frame)
}

func (b *breakingStream) ReadFrame(ctx context.Context) ([]byte, error) {
	if b.left--; b.left < 0 {
		return nil, errBroken
	}
	return b.Frames.ReadFrame(ctx)
}

func (b *breakingStream) Close() {
	if !b.silent {
		b.Frames.Close()
	}
}

// breakingDaemon returns a connection to a new daemon, on which every stream breaks before it can transfer a whole blob.
func breakingDaemon(t *testing.T, store *oneBlob, silent bool) (wire.Uplink, error) {
	transfers := NewTransfers(TransfersConfig{})
	link, err := wiretest.Daemon(func(ctx context.Context, request wire.Transfer, s wire.TransferStream) {
		if request.Fetch != nil {
			_ = transfers.send(ctx, store, model.Digest{}, request.Fetch.Offset, s)
		} else if _, err := transfers.receive(ctx, store, model.Digest{}, *request.StoreBlob, s); err == nil {
			_ = s.Send(ctx, wire.Frame{Done: &wire.Done{}})
		}
	}).Await(t.Context())
	return wiretest.Uplink{OpenStream: func() (wire.Frames, error) {
		frames, err := link.Open(t.Context())
		return &breakingStream{Frames: frames, left: 6, silent: silent}, err
	}}, err
}

func TestTransfersContinueOnNewConnections(t *testing.T) {
	content := make([]byte, 9*wire.MaxData)
	rand.Read(content)
	file, size := filepath.Join(t.TempDir(), "blob"), int64(len(content))
	require.NoError(t, os.WriteFile(file, content, 0o600))
	for name, silent := range map[string]bool{"the daemon notices": false, "only the agent notices": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				store := &oneBlob{}
				streams := transfer.NewStreams(func(context.Context) (wire.Uplink, error) { return breakingDaemon(t, store, silent) })
				client := transfer.Client{Streams: streams, Timeout: time.Minute, SetNote: func(string) {}, Logger: slog.Default()}
				require.NoError(t, client.Put(t.Context(), digest.FromBytes(content), size, file))
				require.Equal(t, size, store.taken.Load(), "no byte was sent twice")
				require.NoError(t, client.Fetch(t.Context(), "the blob", sha256.Sum256(content), file+".copy"))

				client.Timeout = time.Millisecond
				require.ErrorIs(t, client.Put(t.Context(), digest.FromBytes(content), size, file), errBroken)
				<-time.After(transferIdleTimeout + resumeTimeout + time.Second)
				require.Greater(t, store.taken.Load(), size, "an abandoned upload ends")
				require.Len(t, store.content, len(content), "and is not taken for a whole one")
			})
		})
	}
}
