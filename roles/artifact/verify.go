// This file hashes streams. It computes the digest of content as it is stored, and verifies the digest of content as it is read.

package artifact

import (
	"context"
	"crypto/sha256"
	"errors"
	"hash"
	"io"

	"github.com/forgeyard/forgeyard/roles/artifact/model"
)

// intake reads the input of a Put. It hashes and counts the bytes, and enforces the size limit and the context.
type intake struct {
	ctx  context.Context
	r    io.Reader
	want Want
	hash hash.Hash
	size int64
}

func newIntake(ctx context.Context, r io.Reader, want Want) *intake {
	return &intake{ctx: ctx, r: r, want: want, hash: sha256.New()}
}

func (i *intake) Read(p []byte) (int, error) {
	if err := i.ctx.Err(); err != nil {
		return 0, &sourceError{err}
	}
	n, err := i.r.Read(p)
	i.size += int64(n)
	i.hash.Write(p[:n])
	if i.want.Limit > 0 && i.size > i.want.Limit {
		return 0, &sourceError{ErrTooLarge.Because("the content has more than the allowed %d bytes", i.want.Limit)}
	}
	if err != nil && !errors.Is(err, io.EOF) {
		return n, &sourceError{err}
	}
	return n, err
}

// digest returns the digest of everything read, or ErrMismatch if a different one was expected.
func (i *intake) digest() (d model.Digest, err error) {
	i.hash.Sum(d[:0])
	if !i.want.Digest.IsZero() && d != i.want.Digest {
		return d, ErrMismatch.Because("the content has the digest %s, not the declared %s", d, i.want.Digest)
	}
	return d, nil
}

// sourceError marks a failure of a Put's input, as opposed to one of the store.
type sourceError struct{ err error }

func (e *sourceError) Error() string { return e.err.Error() }
func (e *sourceError) Unwrap() error { return e.err }

// unmark converts the error of a failed Put for the caller. If reading the input failed, it returns
// the reader's original error. It treats any other error as a file system error.
func unmark(err error) error {
	var source *sourceError
	if errors.As(err, &source) {
		return source.err
	}
	return explainFile(err)
}

// verifier reads a blob, and returns ErrCorrupt instead of io.EOF if the content does not match its digest.
type verifier struct {
	io.ReadCloser
	stored  Blob // the artifact store's metadata for the blob being read
	hash    hash.Hash
	read    int64
	explain func(error) error // converts read errors
}

func verify(r io.ReadCloser, b Blob, explain func(error) error) *verifier {
	return &verifier{ReadCloser: r, stored: b, hash: sha256.New(), explain: explain}
}

func (v *verifier) Read(p []byte) (int, error) {
	n, err := v.ReadCloser.Read(p)
	v.read += int64(n)
	v.hash.Write(p[:n])
	switch {
	case errors.Is(err, io.EOF):
		if model.Digest(v.hash.Sum(nil)) != v.stored.Digest {
			return n, ErrCorrupt.Because("blob %s is damaged: its %d bytes do not match its digest", v.stored.Digest, v.read)
		}
	case err != nil:
		return n, v.explain(err)
	}
	return n, err
}

// readThrough reads a stored blob to its end, in order to verify its digest.
func readThrough(ctx context.Context, s Store, d model.Digest) error {
	r, _, err := s.Get(ctx, d)
	if err != nil {
		return err
	}
	defer r.Close()
	defer context.AfterFunc(ctx, func() { _ = r.Close() })() // Close the reader when ctx is cancelled, because reading a file ignores contexts.
	_, err = io.Copy(io.Discard, r)
	return err
}

// ReadAll reads and verifies a whole blob of at most limit bytes.
func ReadAll(ctx context.Context, s Store, d model.Digest, limit int64) ([]byte, error) {
	r, size, err := s.Get(ctx, d)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	if size > limit {
		return nil, ErrTooLarge.Because("blob %s has %d bytes, more than the expected %d", d, size, limit)
	}
	b := make([]byte, 0, size+1) // Allocate one extra byte, so that the last Read can report EOF without growing the buffer.
	for {
		if len(b) == cap(b) {
			return nil, ErrCorrupt.Because("blob %s is damaged: it has more than its %d bytes", d, size)
		}
		n, err := r.Read(b[len(b):cap(b)])
		b = b[:len(b)+n]
		if errors.Is(err, io.EOF) {
			return b, nil
		}
		if err != nil {
			return nil, err
		}
	}
}
