// This file uses virtual time to count how many sequential round trips to the artifact store it takes to read a log.

package artifact

import (
	"bytes"
	"context"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/artifact/model"
)

// distantChunks is a store in which each Get takes one second.
type distantChunks struct {
	Store
	frame []byte
}

func (s distantChunks) Get(ctx context.Context, _ model.Digest) (io.ReadCloser, int64, error) {
	select {
	case <-time.After(time.Second):
		return io.NopCloser(bytes.NewReader(s.frame)), int64(len(s.frame)), nil
	case <-ctx.Done():
		return nil, 0, ctx.Err()
	}
}

func TestLogChunksAreFetchedConcurrently(t *testing.T) {
	for name, c := range map[string]struct{ chunks, size, wantTrips int }{
		"a few dots":                       {aheadAtFirst, 1, 1},
		"ten minutes of dots":              {1200, 1, 1 + 1200/aheadChunks + 1},
		"full chunks are bounded by bytes": {aheadAtFirst + 32, MaxChunk, 3},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l, err := NewLogs(nil, nil)
				require.NoError(t, err)
				defer l.Close()
				l.store = distantChunks{frame: l.enc.EncodeAll(make([]byte, c.size), nil)}
				var chunks []chunk
				for i := range c.chunks {
					chunks = append(chunks, chunk{start: int64(i * c.size), length: c.size, digest: model.Digest{1}.Bytes()})
				}
				began, delivered := time.Now(), 0
				require.NoError(t, l.fetchInOrder(t.Context(), chunks, func(got chunk, _ []byte, err error) error {
					require.Equal(t, chunks[delivered].start, got.start)
					if delivered++; delivered == 1 {
						require.Equal(t, time.Second, time.Since(began), "the first output needs one fetch")
					}
					return err
				}))
				require.Equal(t, c.chunks, delivered)
				require.Equal(t, c.wantTrips, int(time.Since(began)/time.Second))
			})
		})
	}
}
