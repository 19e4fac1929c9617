// This file downloads a revision's files through the link. An interrupted download is resumed.

package staging

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/uplink"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// parallelDownloads is the number of concurrent downloads. Running several hides the latency between the daemon and its bucket.
const parallelDownloads = 16

// downloaded returns the path at which a downloaded file waits until it is moved into the revision.
func (s Job) downloaded(f model.File) string {
	return filepath.Join(s.Scratch, fmt.Sprintf("%x", sha256.Sum256([]byte(f.Name))))
}

func (s Job) downloadAll(ctx context.Context, files []model.File) error {
	var needed int64
	queue := make(chan model.File, len(files))
	for _, f := range files {
		queue <- f
		needed += f.Size
		if info, err := os.Stat(s.downloaded(f)); err == nil {
			needed -= info.Size()
		}
	}
	close(queue)
	if _, err := s.room(needed); err != nil {
		return err
	}
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	var workers sync.WaitGroup
	for range min(parallelDownloads, len(files)) {
		workers.Go(func() {
			for f := range queue {
				if err := s.download(ctx, f); err != nil {
					fail(fmt.Errorf("download %s: %w", f.Name, err))
					return
				}
			}
		})
	}
	workers.Wait()
	return context.Cause(ctx)
}

func (s Job) download(ctx context.Context, f model.File) error {
	out, err := os.OpenFile(s.downloaded(f), os.O_CREATE|os.O_RDWR|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	defer out.Close()
	s.copyFromPrior(out, f)
	// Try twice. The second round starts from scratch, because the partial file from an earlier attempt may be damaged.
	for range 2 {
		sum := sha256.New()
		if _, err := io.Copy(sum, io.NewSectionReader(out, 0, f.Size+1)); err != nil {
			return err
		}
		if err := s.complete(ctx, out, sum, f); err != nil {
			return err
		}
		if fmt.Sprintf("sha256:%x", sum.Sum(nil)) == f.Digest {
			return nil
		}
		if err := out.Truncate(0); err != nil {
			return err
		}
	}
	return errors.New("its content does not match its digest")
}

// copyFromPrior copies a file that the prior revision has too, instead of downloading it. If the copy fails, the file is
// downloaded.
func (s Job) copyFromPrior(out *os.File, f model.File) {
	for _, have := range s.Prior.Files {
		if have.Digest != f.Digest || s.Prior.ID == s.Revision.ID || mayChange(s.Prior, have.Name) {
			continue
		}
		if in, err := s.openPrior(have.Name); err == nil {
			_ = out.Truncate(0)
			_, _ = io.CopyN(out, in, f.Size)
			_ = in.Close()
		}
		return
	}
}

// complete downloads the missing end of f, and writes it to both the file "out" and the hash "sum". It
// retries until ctx is cancelled, unless the disk fails or the daemon refuses permanently.
func (s Job) complete(ctx context.Context, out *os.File, sum io.Writer, f model.File) error {
	for failures, had := 0, int64(-1); ; {
		size, err := out.Seek(0, io.SeekEnd)
		if err != nil || size >= f.Size {
			return err
		}
		if size > had {
			failures, had = 0, size
		} else if failures++; backoff.Sleep(ctx, backoff.Delay(failures, 25*time.Millisecond, 5*time.Second)) != nil {
			return ctx.Err()
		}
		d, err := s.Link.Fetch(ctx, wire.Fetch{Environment: s.Environment, Digest: f.Digest, Offset: size})
		if err != nil {
			continue
		}
		if err := receive(ctx, d, io.MultiWriter(out, sum), f.Size-size); err != nil {
			return err
		}
		if d.Answer.Error != "" {
			s.Logger.Warn("a download will be retried", "file", f.Name, "err", d.Answer.Error)
		}
	}
}

// receive copies a download to out. The last argument limits the number of bytes. A broken connection is not an error.
func receive(ctx context.Context, d uplink.Delivery, out io.Writer, most int64) error {
	defer d.Conn.Close()
	defer context.AfterFunc(ctx, func() { _ = d.Conn.Close() })()
	if d.Answer.Error != "" && !d.Answer.Retry {
		return errors.New(d.Answer.Error)
	}
	buffer := make([]byte, min(most, 256<<10))
	for most > 0 {
		_ = d.Conn.SetReadDeadline(time.Now().Add(uplink.Stall)) // The error is ignored: if the connection is closed, Read reports that.
		n, broken := d.Conn.Read(buffer[:min(most, int64(len(buffer)))])
		if _, err := out.Write(buffer[:n]); err != nil || broken != nil {
			return err
		}
		most -= int64(n)
	}
	return nil
}
