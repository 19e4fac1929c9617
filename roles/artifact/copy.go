// This file copies one store into another.

package artifact

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/internal/parallel"
)

// copiesAtOnce is the number of blobs that are copied concurrently, to hide a bucket's latency.
// Copying a large blob needs temporary disk space equal to its size.
const copiesAtOnce = 16

// Copy copies the blobs of one artifact store to another, including those of releases and deployments.
// Both stores must come from Open, and no daemon may be using the source store. Copy can be repeated,
// and skips blobs that are already copied. It also skips damaged blobs, and returns their number.
func Copy(ctx context.Context, to, from Store) (damaged int, err error) {
	keptTo, err := keptArea(to)
	if err != nil {
		return 0, err
	}
	keptFrom, err := keptArea(from)
	if err != nil {
		return 0, err
	}
	var skipped atomic.Int64
	if err := copyArea(ctx, keptTo, keptFrom, &skipped); err != nil {
		return 0, err
	}
	err = copyArea(ctx, to, from, &skipped)
	return int(skipped.Load()), err
}

func copyArea(ctx context.Context, to, from Store, damaged *atomic.Int64) error {
	if _, err := from.Tidy(ctx, time.Time{}); err != nil { // Tidy first, because List omits the blobs that an interrupted Delete has left in the trash.
		return err
	}
	copies := parallel.NewGroup(ctx, copiesAtOnce)
	return copies.Wait(from.List(ctx, model.Digest{}, func(b Blob) error {
		return copies.Go(func(ctx context.Context) error {
			if err := copyBlob(ctx, to, from, b); !errors.Is(err, ErrCorrupt) {
				return err
			}
			damaged.Add(1)
			return nil
		})
	}))
}

func copyBlob(ctx context.Context, to, from Store, b Blob) error {
	if have, err := to.Stat(ctx, b.Digest); err == nil && have.Size == b.Size {
		return nil
	}
	content, _, err := from.Get(ctx, b.Digest)
	if err != nil {
		return err
	}
	defer content.Close()
	_, err = to.Put(ctx, content, Want{Digest: b.Digest})
	return err
}
