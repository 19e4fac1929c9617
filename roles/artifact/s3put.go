// This file writes a blob to the S3 store, unless the store has a fresh and intact copy.

package artifact

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"io"

	"github.com/minio/minio-go/v7"

	"github.com/forgeyard/forgeyard/roles/artifact/internal/s3http"
	"github.com/forgeyard/forgeyard/roles/artifact/model"
)

// spoolAbove is the size in bytes from which a blob counts as large.
const spoolAbove = s3http.SpoolAbove

// Put implements Store.
func (s *s3Store) Put(ctx context.Context, r io.Reader, want Want) (Blob, error) {
	if err := s.admit.pass(ctx); err != nil {
		return Blob{}, err
	}
	in := newIntake(ctx, r, want)
	body, err := s3http.Hold(in, s.spool) // Buffer the upload, because the object's key is its digest, which is known only after the last byte.
	if err != nil {
		return Blob{}, unmark(err)
	}
	defer body.Close()
	d, err := in.digest()
	if err != nil {
		return Blob{}, err
	}
	old, state, err := s.examine(ctx, d, in.size)
	if err != nil || state == reusable {
		return old.Blob, err
	}
	stored, err := s.addCopy(ctx, body, Blob{Digest: d, Size: in.size})
	// Remove the damaged copy. If it was written in the same second as the new copy, a reader could not tell which is newer.
	if err == nil && state == damaged {
		err = s.remove(ctx, old.key)
	}
	return stored, err
}

// copyState describes the newest stored copy of a blob. It determines whether Put must upload the blob again.
type copyState int

const (
	absentOrOld copyState = iota // The bucket has no recent copy of the blob, so Put uploads one.
	reusable                     // A recent, intact copy of the blob exists, so the Put reuses it.
	damaged                      // The copy is damaged, so the Put adds a new copy and removes the damaged one.
)

func (s *s3Store) examine(ctx context.Context, d model.Digest, size int64) (copyOf, copyState, error) {
	listing, clock := s3http.WithServerClock(ctx)
	old, found, err := s.newest(listing, d)
	if err != nil || !found {
		return copyOf{}, absentOrOld, err
	}
	if old.Size != size {
		return old, damaged, nil
	}
	if now, err := clock.Now(); err != nil || now.Sub(old.Modified) >= Fresh {
		return old, absentOrOld, explainS3(err)
	}
	body, err := s.openCopy(ctx, old)
	if err == nil {
		defer body.Close()
		_, err = io.Copy(io.Discard, body)
	}
	switch {
	case err == nil:
		return old, reusable, nil
	case errors.Is(err, ErrCorrupt):
		return old, damaged, nil
	}
	return old, absentOrOld, nil
}

// addCopy stores b under a new key, and returns it with its time.
func (s *s3Store) addCopy(ctx context.Context, body io.ReaderAt, b Blob) (Blob, error) {
	key := s.folder(b.Digest) + rand.Text()
	writing, clock := s3http.WithServerClock(ctx)
	err := s.object(key).Put(writing, body, b.Size, b.Digest.Hex())
	if err != nil {
		return Blob{}, explainS3(err)
	}
	// For a small blob, skip the extra request that verifies the upload. The S3 server has already
	// verified the checksums, and the request would make storing the blob a third more expensive.
	if b.Size < spoolAbove {
		b.Modified, err = clock.Now()
		return b, explainS3(err)
	}
	info, err := s.client.StatObject(ctx, s.bucket, key, minio.StatObjectOptions{})
	if err != nil {
		return Blob{}, explainS3(err)
	}
	if info.Size != b.Size {
		return Blob{}, errors.Join(ErrUnavailable.Because("the artifact store saved only %d of %d bytes", info.Size, b.Size), s.remove(ctx, key))
	}
	b.Modified = info.LastModified
	return b, nil
}

func (s *s3Store) object(key string) s3http.Object {
	return s3http.Object{Client: s.client, Bucket: s.bucket, Key: key}
}

// putNamed writes a small object to the bucket under a fixed name instead of a digest. It returns the S3 client's error unwrapped.
func (s *s3Store) putNamed(ctx context.Context, name string, text []byte, opts minio.PutObjectOptions) error {
	_, err := s.client.Client.PutObject(ctx, s.bucket, s.prefix+name, bytes.NewReader(text), int64(len(text)), opts)
	return err
}
