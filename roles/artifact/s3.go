// This file implements the S3 store: objects in a bucket.
//
//	<prefix>/cluster                      the id of the cluster that owns the store
//	<prefix>/clock                        rewritten now and then, to learn whether writes work
//	<prefix>/blobs/sha256/ab/cdef…/nonce  one copy of one blob
//	<prefix>/kept/sha256/ab/cdef…/nonce   one copy of a blob of a release or a deployment
//
// S3 has no conditional delete, so each copy of a blob gets a key that is never used again. Putting an old blob again adds a new copy. Delete
// removes only the keys that it has listed and checked, so even a late or repeated request cannot remove that copy. The price is one listing for
// each read.

package artifact

import (
	"context"
	"io"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/artifact/internal/s3http"
	"github.com/forgeyard/forgeyard/roles/artifact/model"
)

type s3Store struct {
	client  *minio.Core
	traffic *s3http.Observer
	close   func()
	bucket  string
	prefix  string // "" or ends with "/"
	area    area
	spool   string
	owner   fsm.ClusterID
	site    Site // may be nil
	admit   admission
}

// copyOf is one stored copy of a blob.
type copyOf struct {
	Blob
	key string
}

func (s *s3Store) blobs() string { return s.prefix + string(s.area) + "/sha256/" }

func (s *s3Store) folder(d model.Digest) string {
	h := d.Hex()
	return s.blobs() + h[:2] + "/" + h[2:] + "/"
}

// parseKey extracts a blob's digest from its S3 object key.
func (s *s3Store) parseKey(key string) (model.Digest, bool) {
	parts := strings.Split(strings.TrimPrefix(key, s.blobs()), "/")
	if len(parts) != 3 || len(parts[0]) != 2 {
		return model.Digest{}, false
	}
	d, err := model.ParseHex(parts[0] + parts[1])
	return d, err == nil
}

// attempts limits how often a read looks for a copy of a blob. Retries are needed because a duplicate
// copy may be deleted between being found and being opened.
const attempts = 3

// Get implements Store.
func (s *s3Store) Get(ctx context.Context, d model.Digest) (io.ReadCloser, int64, error) {
	for range attempts {
		c, found, err := s.newest(ctx, d)
		if err != nil {
			return nil, 0, err
		}
		if !found {
			break
		}
		if body, err := s.openCopy(ctx, c); !isNoKey(err) {
			return body, c.Size, explainS3(err)
		}
	}
	return nil, 0, ErrMissing.Because("the artifact store has no blob %s", d)
}

// openCopy opens a stored copy of a blob, and returns a reader that verifies its content. If opening
// fails, it returns the S3 client's error unchanged.
func (s *s3Store) openCopy(ctx context.Context, c copyOf) (io.ReadCloser, error) {
	body, _, _, err := s.client.GetObject(ctx, s.bucket, c.key, minio.GetObjectOptions{})
	if err != nil {
		return nil, err
	}
	return verify(body, c.Blob, explainS3), nil
}

// Stat implements Store.
func (s *s3Store) Stat(ctx context.Context, d model.Digest) (Blob, error) {
	c, found, err := s.newest(ctx, d)
	if err == nil && !found {
		err = ErrMissing.Because("the artifact store has no blob %s", d)
	}
	return c.Blob, err
}

// newest is the copy of a blob that was stored last.
func (s *s3Store) newest(ctx context.Context, d model.Digest) (c copyOf, found bool, err error) {
	copies, err := s.copies(ctx, d)
	for _, other := range copies {
		if !found || other.Modified.After(c.Modified) {
			c, found = other, true
		}
	}
	return c, found, err
}

func (s *s3Store) copies(ctx context.Context, d model.Digest) ([]copyOf, error) {
	if err := s.admit.pass(ctx); err != nil {
		return nil, err
	}
	var all []copyOf
	for o := range s.client.ListObjectsIter(ctx, s.bucket, minio.ListObjectsOptions{Prefix: s.folder(d), Recursive: true}) {
		if o.Err != nil {
			return nil, explainS3(o.Err)
		}
		all = append(all, copyOf{Blob: Blob{Digest: d, Size: o.Size, Modified: o.LastModified}, key: o.Key})
	}
	return all, explainContext(ctx)
}

// List implements Store.
func (s *s3Store) List(ctx context.Context, after model.Digest, fn func(Blob) error) error {
	if err := s.admit.pass(ctx); err != nil {
		return err
	}
	opts := minio.ListObjectsOptions{Prefix: s.blobs(), Recursive: true}
	if !after.IsZero() {
		opts.StartAfter = s.folder(after)
	}
	var b Blob // b accumulates the copies of one blob, which are adjacent in the listing.
	for o := range s.client.ListObjectsIter(ctx, s.bucket, opts) {
		if o.Err != nil {
			return explainS3(o.Err)
		}
		d, ok := s.parseKey(o.Key)
		switch {
		case !ok, d.Compare(after) <= 0:
			continue
		case d == b.Digest:
			b.Size += o.Size
			b.Modified = later(b.Modified, o.LastModified)
			continue
		}
		if !b.Digest.IsZero() {
			if err := fn(b); err != nil {
				return err
			}
		}
		b = Blob{Digest: d, Size: o.Size, Modified: o.LastModified}
	}
	if err := explainContext(ctx); err != nil || b.Digest.IsZero() {
		return err
	}
	return fn(b)
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// Now implements Store.
func (s *s3Store) Now(ctx context.Context) (time.Time, error) {
	if err := s.admit.pass(ctx); err != nil {
		return time.Time{}, err
	}
	ctx, clock := s3http.WithServerClock(ctx)
	if err := s.checkMarker(ctx); err != nil {
		return time.Time{}, err
	}
	now, err := clock.Now()
	return now, explainS3(err)
}

// Close implements Store.
func (s *s3Store) Close() error {
	s.close()
	return nil
}
