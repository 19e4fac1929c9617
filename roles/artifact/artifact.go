// Package artifact implements the content-addressed store, deterministic archives, job logs and their garbage
// collection.
//
// DESIGN.md explains why a stored blob that is about to be referenced cannot be collected.
package artifact

import (
	"context"
	"io"
	"time"

	"github.com/forgeyard/forgeyard/roles/artifact/model"
)

// Blob describes one stored sequence of bytes.
type Blob struct {
	Digest   model.Digest
	Size     int64     // the size in bytes
	Modified time.Time // the time of the newest copy, by the store's clock
}

// Want holds the expected digest and the size limit of the content that is passed to Put.
type Want struct {
	Digest model.Digest // the zero digest accepts any content
	Limit  int64        // the maximum size in bytes; 0 means no limit
}

// Fresh is the minimum time for which a blob is safe from garbage collection after Put returns. Within that time, the caller
// must commit a database row that references the blob. If the blob already exists but is older than Fresh, Put writes it again.
const Fresh = time.Hour

// Store is the content-addressed store that all daemons share. Its methods are
// safe for concurrent use by any number of daemons. Errors: ErrUnavailable and
// ErrFull (Retryable), ErrCorrupt, ErrMissing, ErrOtherCluster, ErrRefused.
type Store interface {
	// Put durably stores the content of r. Storing an existing blob succeeds. Besides the store's errors, it can return
	// ErrTooLarge, ErrMismatch or an unchanged error from r, and in those cases nothing was stored.
	Put(ctx context.Context, r io.Reader, want Want) (Blob, error)
	// Get opens a blob and returns its size in bytes. Reading verifies the hash, and a damaged blob returns ErrCorrupt
	// instead of io.EOF. The bytes may therefore be used only after io.EOF. ctx must remain valid while reading.
	Get(ctx context.Context, d model.Digest) (io.ReadCloser, int64, error)
	// Stat describes a blob without reading it.
	Stat(ctx context.Context, d model.Digest) (Blob, error)
	// Delete removes the copies of a blob that were last modified at or before notAfter. It reports
	// whether no copy remains, which is also true if the blob never existed.
	Delete(ctx context.Context, d model.Digest, notAfter time.Time) (gone bool, err error)
	// List calls fn for each blob whose digest is greater than "after", in order. It stops when fn returns an error.
	List(ctx context.Context, after model.Digest, fn func(Blob) error) error
	// Tidy removes what interrupted operations, such as uploads, have left behind at or before the time
	// notAfter. It returns the number of items removed.
	Tidy(ctx context.Context, notAfter time.Time) (int, error)
	// Now returns the time by the store's own clock, which is also the source of Blob.Modified.
	Now(ctx context.Context) (time.Time, error)
	// Health reports whether the store answers and belongs to this cluster.
	Health(ctx context.Context) error
	// Close closes idle connections. The store must not be used afterwards.
	Close() error
}
