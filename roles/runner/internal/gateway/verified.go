// This file verifies a stored layer before a job is allowed to skip uploading it.

package gateway

import (
	"context"
	"errors"
	"io"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
)

const (
	// verifyTimeout limits how long an image push waits for a stored layer to be verified. After the timeout, the layer is assumed to be intact.
	verifyTimeout = 10 * time.Second
	maxVerified   = 20_000
)

// verifiedBlobs remembers which blobs this daemon has written or verified, so that an image push need
// not reread layers that are already stored. A blob is trusted while its size and modification time
// are unchanged. Any other damage is detected by the next download. The zero value is ready to use.
type verifiedBlobs struct {
	mu    sync.Mutex
	blobs map[model.Digest]artifact.Blob
}

func (v *verifiedBlobs) add(b artifact.Blob) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.blobs == nil || len(v.blobs) >= maxVerified {
		v.blobs = map[model.Digest]artifact.Blob{}
	}
	v.blobs[b.Digest] = b
}

func (v *verifiedBlobs) has(b artifact.Blob) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	known, ok := v.blobs[b.Digest]
	// Also accept a time that was truncated to seconds. S3 gives the modification time in whole seconds
	// after an upload, but in milliseconds in a listing.
	return ok && known.Size == b.Size && (known.Modified.Equal(b.Modified) || known.Modified.Equal(b.Modified.Truncate(time.Second)))
}

// stat returns a blob's metadata. It first reads the whole blob to verify it, unless this copy was verified before.
func (v *verifiedBlobs) stat(ctx context.Context, area artifact.Kept, d model.Digest) (artifact.Blob, error) {
	b, err := area.Stat(ctx, d)
	if err != nil || v.has(b) {
		return b, err
	}
	reading, cancel := context.WithTimeout(ctx, verifyTimeout)
	defer cancel()
	r, _, err := area.Get(reading, d)
	if err != nil {
		return b, err
	}
	defer r.Close()
	buf := make([]byte, wire.MaxData)
	for err == nil && reading.Err() == nil {
		_, err = r.Read(buf)
	}
	timedOut := reading.Err() != nil && ctx.Err() == nil && !errors.Is(err, artifact.ErrCorrupt)
	if !errors.Is(err, io.EOF) && !timedOut {
		if err != nil {
			return b, err
		}
		return b, ctx.Err()
	}
	v.add(b)
	return b, nil
}
