// This file deletes from the S3 store. It deletes only the stored copies of a blob that it has listed and checked.

package artifact

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/internal/parallel"
)

// Delete implements Store.
func (s *s3Store) Delete(ctx context.Context, d model.Digest, notAfter time.Time) (bool, error) {
	copies, err := s.copies(ctx, d)
	if err != nil {
		return false, err
	}
	gone := true
	for _, c := range copies {
		if c.Modified.After(notAfter) {
			gone = false
			continue
		}
		if err := s.remove(ctx, c.key); err != nil {
			return false, err
		}
	}
	return gone, nil
}

// remove deletes one copy of a blob from the bucket. Retries by the S3 client are harmless, because object keys are never reused.
func (s *s3Store) remove(ctx context.Context, key string) error {
	err := s.client.RemoveObject(ctx, s.bucket, key, minio.RemoveObjectOptions{})
	if err != nil && !isNoKey(err) {
		return explainS3(err)
	}
	return nil
}

// Tidy implements Store. It aborts unfinished multipart uploads, and removes old copies of blobs that have a newer one.
func (s *s3Store) Tidy(ctx context.Context, notAfter time.Time) (int, error) {
	if err := s.admit.pass(ctx); err != nil {
		return 0, err
	}
	aborted, err := s.abortUploads(ctx, notAfter)
	if err != nil {
		return aborted, err
	}
	removed, err := s.removeSurplus(ctx, notAfter)
	return aborted + removed, err
}

func (s *s3Store) abortUploads(ctx context.Context, notAfter time.Time) (aborted int, err error) {
	listing, cancel := context.WithCancel(ctx)
	defer cancel() // Cancelling stops the listing if this function returns early.
	for u := range s.client.ListIncompleteUploads(listing, s.bucket, s.blobs(), true) {
		if u.Err != nil {
			if minio.ToErrorResponse(u.Err).Code == minio.NoSuchUpload { // Some servers return this error instead of an empty list.
				return aborted, nil
			}
			return aborted, explainS3(u.Err)
		}
		if u.Initiated.After(notAfter) {
			continue
		}
		if err := s.client.AbortMultipartUpload(ctx, s.bucket, u.Key, u.UploadID); err != nil {
			return aborted, explainS3(err)
		}
		aborted++
	}
	return aborted, explainContext(ctx)
}

// removeSurplus deletes redundant copies of blobs. It keeps the newest copy of each blob, whatever its age, and every copy that a Put may still rely on.
func (s *s3Store) removeSurplus(ctx context.Context, notAfter time.Time) (int, error) {
	var removed atomic.Int64
	removals := parallel.NewGroup(ctx, parallel.Requests)
	err := removals.Wait(s.listSurplus(ctx, notAfter, func(c copyOf) error {
		return removals.Go(func(ctx context.Context) error {
			err := s.remove(ctx, c.key)
			if err == nil {
				removed.Add(1)
			}
			return err
		})
	}))
	return int(removed.Load()), explainS3(err)
}

func (s *s3Store) listSurplus(ctx context.Context, notAfter time.Time, fn func(copyOf) error) error {
	var newest copyOf
	for o := range s.client.ListObjectsIter(ctx, s.bucket, minio.ListObjectsOptions{Prefix: s.blobs(), Recursive: true}) {
		if o.Err != nil {
			return explainS3(o.Err)
		}
		d, ok := s.parseKey(o.Key)
		if !ok {
			continue
		}
		c := copyOf{Blob: Blob{Digest: d, Size: o.Size, Modified: o.LastModified}, key: o.Key}
		if d != newest.Digest {
			newest = c
			continue
		}
		if c.Modified.After(newest.Modified) {
			newest, c = c, newest
		}
		if c.Modified.After(notAfter) {
			continue
		}
		if err := fn(c); err != nil {
			return err
		}
	}
	return explainContext(ctx)
}
