// How the S3 store writes a blob: in one request, or in parts that are sent concurrently.

package artifact

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"io"
	"os"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/s3utils"

	"github.com/forgeyard/forgeyard/roles/internal/parallel"
	"github.com/forgeyard/forgeyard/roles/internal/s3client"
)

const (
	// spoolAbove is the size in bytes from which an upload is hashed on disk instead of in memory.
	spoolAbove = 1 << 20
	// partSize is the largest body of a request, in bytes. A larger blob is sent in parts.
	partSize    = 8 << 20
	maxParts    = 10_000
	partsAtOnce = 16
)

// Put: see Store.
func (s *s3Store) Put(ctx context.Context, r io.Reader, want Want) (Blob, error) {
	if err := s.admit.pass(ctx); err != nil {
		return Blob{}, err
	}
	in := newIntake(ctx, r, want)
	body, err := s.hold(in)
	if err != nil {
		return Blob{}, err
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
	if err == nil && state == damaged { // A reader could not tell which of two copies from the same second is the newer one.
		err = s.remove(ctx, old.key)
	}
	return stored, err
}

// copyState says what a Put must do about the newest copy of its blob.
type copyState int

const (
	absentOrOld copyState = iota // The Put adds a copy.
	reusable                     // The copy is fresh and intact.
	damaged                      // The Put adds a copy, and removes this one.
)

func (s *s3Store) examine(ctx context.Context, d Digest, size int64) (copyOf, copyState, error) {
	listing, clock := withServerClock(ctx)
	old, found, err := s.newest(listing, d)
	if err != nil || !found {
		return copyOf{}, absentOrOld, err
	}
	if old.Size != size {
		return old, damaged, nil
	}
	if now, err := clock.now(); err != nil || now.Sub(old.Modified) >= Fresh {
		return old, absentOrOld, err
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
	writing, clock := withServerClock(ctx)
	var err error
	if b.Size <= partSize || s3utils.IsGoogleEndpoint(*s.client.EndpointURL()) { // The library never sends parts to Google either.
		err = s.putWhole(writing, key, body, b)
	} else {
		err = s.putParts(ctx, key, body, b.Size)
	}
	if err != nil {
		return Blob{}, err
	}
	if b.Size < spoolAbove { // The server has verified the checksums, and one more request would be a third of the cost.
		b.Modified, err = clock.now()
		return b, err
	}
	info, err := s.client.StatObject(ctx, s.bucket, key, minio.StatObjectOptions{})
	if err != nil {
		return Blob{}, explainS3(err)
	}
	if info.Size != b.Size {
		return Blob{}, errors.Join(ErrUnavailable.Because("the artifact store kept %d of %d bytes", info.Size, b.Size), s.remove(ctx, key))
	}
	b.Modified = info.LastModified
	return b, nil
}

func (s *s3Store) putWhole(ctx context.Context, key string, body io.ReaderAt, b Blob) error {
	md5, err := s3client.ContentMD5(io.NewSectionReader(body, 0, b.Size))
	if err != nil {
		return explainFile(err)
	}
	_, err = s.client.PutObject(ctx, s.bucket, key, io.NewSectionReader(body, 0, b.Size), b.Size, md5, b.Digest.Hex(), putOptions())
	return explainS3(err)
}

// putParts makes a multipart upload. The library sends parts with Content-MD5 concurrently only from buffers in memory.
func (s *s3Store) putParts(ctx context.Context, key string, body io.ReaderAt, size int64) error {
	id, err := s.client.NewMultipartUpload(ctx, s.bucket, key, putOptions())
	if err != nil {
		return explainS3(err)
	}
	each := max(partSize, size/maxParts+1)
	parts := make([]minio.CompletePart, (size+each-1)/each)
	err = parallel.Each(ctx, partsAtOnce, len(parts), func(ctx context.Context, i int) error {
		start := int64(i) * each
		length := min(each, size-start)
		md5, err := s3client.ContentMD5(io.NewSectionReader(body, start, length))
		if err != nil {
			return explainFile(err)
		}
		part, err := s.client.PutObjectPart(ctx, s.bucket, key, id, i+1, io.NewSectionReader(body, start, length), length,
			minio.PutObjectPartOptions{Md5Base64: md5, DisableContentSha256: true})
		parts[i] = minio.CompletePart{PartNumber: i + 1, ETag: part.ETag}
		return err
	})
	if err == nil {
		_, err = s.client.CompleteMultipartUpload(ctx, s.bucket, key, id, parts, putOptions())
	}
	if err != nil {
		aborting, cancel := context.WithTimeout(context.WithoutCancel(ctx), s3Dial)
		defer cancel()
		_ = s.client.AbortMultipartUpload(aborting, s.bucket, key, id) // Otherwise Tidy aborts it.
	}
	return explainS3(err)
}

// putNamed writes a small object beside the blobs. It returns the library's error.
func (s *s3Store) putNamed(ctx context.Context, name string, text []byte, opts minio.PutObjectOptions) error {
	_, err := s.client.Client.PutObject(ctx, s.bucket, s.prefix+name, bytes.NewReader(text), int64(len(text)), opts)
	return err
}

// putOptions have each request checked by a hash of its whole body, which every
// server knows, and not by signatures between pieces of it, which some do not.
func putOptions() minio.PutObjectOptions {
	return minio.PutObjectOptions{ContentType: "application/octet-stream", DisableContentSha256: true, SendContentMd5: true}
}

// held is an upload that is hashed and can be sent, and sent again.
type held interface {
	io.ReaderAt
	io.Closer
}

type inMemory struct{ *bytes.Reader }

func (inMemory) Close() error { return nil }

type onDisk struct{ *os.File }

func (f onDisk) Close() error { return errors.Join(f.File.Close(), os.Remove(f.Name())) }

// hold reads an upload to its end: the key is the digest, which is known only then.
func (s *s3Store) hold(in *intake) (held, error) {
	var start bytes.Buffer
	if _, err := io.CopyN(&start, in, spoolAbove); errors.Is(err, io.EOF) {
		return inMemory{bytes.NewReader(start.Bytes())}, nil
	} else if err != nil {
		return nil, unmark(err)
	}
	if err := os.MkdirAll(s.spool, 0o700); err != nil {
		return nil, explainFile(err)
	}
	f, err := os.CreateTemp(s.spool, "forgeyard-upload-*")
	if err != nil {
		return nil, explainFile(err)
	}
	if _, err = io.Copy(f, io.MultiReader(&start, in)); err != nil {
		return nil, errors.Join(unmark(err), onDisk{f}.Close())
	}
	return onDisk{f}, nil
}
