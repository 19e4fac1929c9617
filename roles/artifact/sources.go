// This file stores uploaded file trees. An archive is validated during its upload, and an invalid one is not stored.

package artifact

import (
	"context"
	"errors"
	"io"

	"github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// Source is a stored tree: a tar in one zstd frame.
type Source struct {
	Digest   model.Digest
	Size     int64 // the stored size in bytes
	Contents Contents
}

// Sources stores the directory trees that clients and agents upload: the source code of runs, and the outputs of jobs.
type Sources struct {
	Store  Store
	Limits Limits // the limits of the unpacked tree
	Size   int64  // the maximum stored size in bytes; defaults to 1 GiB
}

// Put stores an archive written by PackZstd. If UnpackZstd would reject the archive, Put returns the same
// error and stores nothing. The parameter "want" is the expected digest, and may be zero. The caller must
// then commit a row that references the digest before [Fresh] elapses, or the blob may be garbage collected.
func (s Sources) Put(ctx context.Context, r io.Reader, want model.Digest) (Source, error) {
	limit := s.Size
	if limit <= 0 {
		limit = 1 << 30
	}
	j := judge(ctx, r, s.Limits)
	b, err := s.Store.Put(ctx, j, Want{Digest: want, Limit: limit})
	contents, verdict := j.end()
	switch {
	case err != nil: // This includes a validation error, which Read returns.
		return Source{}, err
	case verdict != nil:
		return Source{}, verdict
	}
	return Source{Digest: b.Digest, Size: b.Size, Contents: contents}, nil
}

// Unpack writes a stored tree into dest; see UnpackZstd.
func (s Sources) Unpack(ctx context.Context, d model.Digest, dest string) (Contents, error) {
	r, _, err := s.Store.Get(ctx, d)
	if err != nil {
		return Contents{}, err
	}
	defer r.Close()
	contents, err := UnpackZstd(ctx, r, dest, s.Limits)
	if errors.Is(err, ErrArchive) { // The archive was valid when it was uploaded, so check whether the blob is damaged.
		if _, damaged := io.Copy(io.Discard, r); errors.Is(damaged, ErrCorrupt) {
			return Contents{}, damaged
		}
	}
	return contents, err
}

// validatingReader passes an upload through while a scan validates it. If the archive is invalid, it returns the scan's
// error instead of io.EOF.
type validatingReader struct {
	r        io.Reader
	pipe     *io.PipeWriter
	scan     tasks.Children // the goroutine that validates the archive, and sets the fields "contents" and "verdict"
	contents Contents
	verdict  error
}

func judge(ctx context.Context, r io.Reader, limits Limits) *validatingReader {
	pr, pw := io.Pipe()
	j := &validatingReader{r: r, pipe: pw}
	j.scan.Go(func() { // The method "end" stops this goroutine and waits for it.
		defer pr.CloseWithError(errScanDone)
		j.verdict = tasks.Protect(func() (err error) { // Catch a panic here, because the store may call Read from another goroutine.
			j.contents, err = InspectZstd(ctx, pr, limits)
			return err
		})
	})
	return j
}

// errScanDone stops the upload of an archive once its validation has finished.
var errScanDone = errors.New("the archive's validation has finished")

func (j *validatingReader) Read(p []byte) (int, error) {
	n, err := j.r.Read(p)
	if n > 0 {
		if _, piped := j.pipe.Write(p[:n]); piped != nil {
			return 0, j.conclude()
		}
	}
	if errors.Is(err, io.EOF) {
		j.pipe.Close()
		if verdict := j.conclude(); verdict != nil {
			return 0, verdict
		}
	}
	return n, err
}

// conclude waits until the background validation of the archive has finished, and returns its error.
// Extra bytes after the end of the archive count as an error.
func (j *validatingReader) conclude() error {
	j.scan.Wait()
	if j.verdict != nil {
		return j.verdict
	}
	return nil
}

// end stops the validation of the archive if it is still running, and returns its result.
func (j *validatingReader) end() (Contents, error) {
	j.pipe.CloseWithError(io.ErrUnexpectedEOF)
	j.scan.Wait()
	return j.contents, j.verdict
}
