// This file performs a single attempt to download, upload or request secrets. Each function takes a
// duration named "stall", and fails if it makes no progress for that long.

package transfer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

// MaxBytes is the maximum size of a downloaded or uploaded blob.
const MaxBytes = 4 << 30

var errDigest = errors.New("the downloaded data does not have the expected digest")

// download copies a blob from the stream to w. The caller must verify the blob's contents.
func download(ctx context.Context, stream Stream, stall time.Duration, w io.Writer) error {
	if stream.Ready.Size > MaxBytes {
		return &finalError{fmt.Errorf("the download has %d bytes; the limit is %d", stream.Ready.Size, int64(MaxBytes))}
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	idle := time.AfterFunc(stall, func() { cancel(errStalled) })
	defer idle.Stop()
	r := &progressReader{r: io.LimitReader(stream.Reader(ctx), MaxBytes+1), tick: func() { idle.Reset(stall) }}
	n, err := io.Copy(diskWriter{w}, r)
	if err != nil {
		return causeOr(ctx, err)
	}
	if n > MaxBytes {
		return &finalError{fmt.Errorf("the download has more than %d bytes", int64(MaxBytes))}
	}
	return nil
}

// upload sends the file that blob describes.
func upload(ctx context.Context, stream Stream, stall time.Duration, blob wire.Store, file string) error {
	f, err := os.Open(file)
	if err != nil {
		return &finalError{err}
	}
	defer f.Close()
	if _, err := f.Seek(stream.Ready.Offset, io.SeekStart); err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	idle := time.AfterFunc(stall, func() { cancel(errStalled) })
	defer idle.Stop()
	sent, sendErr := stream.SendAll(ctx, &progressReader{r: f, tick: func() { idle.Reset(stall) }})
	if sendErr == nil {
		sendErr = stream.Send(ctx, wire.Frame{End: &wire.End{Size: blob.Size, Digest: blob.Digest}})
	}
	// Extend the timeout, because the artifact store does much of its work after the last byte.
	idle.Reset(stall + access.StoreTime(stream.Ready.Offset+sent))
	// Read even after a failed write: a daemon that refuses mid-transfer sends its reason before it closes.
	answer, err := stream.Receive(ctx)
	_, refused := errors.AsType[*wire.Refused](err)
	switch {
	case refused:
		return err
	case sendErr != nil:
		return causeOr(ctx, sendErr)
	case err != nil:
		return causeOr(ctx, err)
	case answer.Done == nil:
		return errors.New("the daemon did not confirm the upload")
	}
	return nil
}

func receiveSecrets(ctx context.Context, stream Stream, stall time.Duration) (map[string]string, error) {
	ctx, cancel := context.WithTimeout(ctx, stall)
	defer cancel()
	values := map[string]string{}
	for len(values) <= model.MaxSecrets {
		f, err := stream.Receive(ctx)
		switch {
		case err != nil:
			return nil, err
		case f.End != nil:
			return values, nil
		case f.Secret != nil:
			values[f.Secret.Name] = string(f.Secret.Value)
		}
	}
	return nil, &finalError{errors.New("the daemon sent more secrets than a job can request")}
}

// progressReader calls tick whenever something was read.
type progressReader struct {
	r    io.Reader
	tick func()
}

func (t *progressReader) Read(p []byte) (int, error) {
	n, err := t.r.Read(p)
	if n > 0 {
		t.tick()
	}
	return n, err
}

// diskWriter marks local write errors as permanent, so that the transfer is not retried.
type diskWriter struct{ w io.Writer }

func (d diskWriter) Write(p []byte) (int, error) {
	n, err := d.w.Write(p)
	if err != nil {
		err = &finalError{err}
	}
	return n, err
}

// resumingWriter lets a retried download continue where it left off, by skipping the bytes that were already written.
// The daemon may skip fewer bytes than it was asked to.
type resumingWriter struct {
	w       io.Writer
	written int64
	skip    int64 // the number of bytes to discard, because an earlier attempt already wrote them
}

// download runs one download attempt and appends what it receives. It updates request.Offset, so that the next attempt resumes there.
func (r *resumingWriter) download(ctx context.Context, stream Stream, stall time.Duration, request *wire.Fetch) error {
	r.skip = r.written - stream.Ready.Offset
	if r.skip < 0 {
		return fmt.Errorf("the daemon resumed the download at byte %d, but only %d have arrived", stream.Ready.Offset, r.written)
	}
	err := download(ctx, stream, stall, r)
	request.Offset = r.written
	return err
}

func (r *resumingWriter) Write(p []byte) (int, error) {
	skipped := min(r.skip, int64(len(p)))
	r.skip -= skipped
	n, err := r.w.Write(p[skipped:])
	r.written += int64(n)
	return int(skipped) + n, err
}
