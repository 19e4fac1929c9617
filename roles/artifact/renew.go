// This file lets a caller reuse a stored blob instead of uploading it again, by protecting the blob from garbage collection.

package artifact

import (
	"context"
	"io"
	"time"

	"github.com/forgeyard/forgeyard/roles/artifact/model"
)

// Renewable is the subset of Store's methods that the function Renew uses.
type Renewable interface {
	Put(ctx context.Context, r io.Reader, want Want) (Blob, error)
	Get(ctx context.Context, d model.Digest) (io.ReadCloser, int64, error)
	Stat(ctx context.Context, d model.Digest) (Blob, error)
	Now(ctx context.Context) (time.Time, error)
}

// Renew protects an existing blob from garbage collection for the duration Fresh, just as uploading it again would. Call it before
// storing a reference to a blob for which the client sent only the digest. If it returns ErrMissing, the client must upload the content.
func Renew(ctx context.Context, s Renewable, d model.Digest) (Blob, error) {
	b, err := s.Stat(ctx, d)
	if err != nil {
		return Blob{}, err
	}
	now, err := s.Now(ctx)
	if err != nil {
		return Blob{}, err
	}
	if now.Sub(b.Modified) < Fresh {
		return b, nil
	}
	r, _, err := s.Get(ctx, d)
	if err != nil {
		return Blob{}, err
	}
	defer r.Close()
	return s.Put(ctx, r, Want{Digest: d})
}
