// Downloading a revision's files through the link. A download goes on where it broke off.

package keeper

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

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

const (
	parallelDownloads = 4
	downloadStall     = 30 * time.Second
)

// downloaded is where a file waits until it is placed.
func (s stager) downloaded(f model.File) string {
	return filepath.Join(s.scratch, fmt.Sprintf("%x", sha256.Sum256([]byte(f.Name))))
}

func (s stager) downloadAll(ctx context.Context, files []model.File) error {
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

func (s stager) download(ctx context.Context, f model.File) error {
	out, err := os.OpenFile(s.downloaded(f), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	defer out.Close()
	s.copyFromPrior(out, f)
	// The second round starts from nothing, since what an earlier try left may be damaged.
	for range 2 {
		if err := s.complete(ctx, out, f); err != nil {
			return err
		}
		if found, err := hashFile(out.Name()); err != nil || found.Digest == f.Digest {
			return err
		}
		if err := out.Truncate(0); err != nil {
			return err
		}
	}
	return errors.New("its content does not match its digest")
}

// copyFromPrior spares the download of a file that the last revision has too. If it fails, the download makes up for it.
func (s stager) copyFromPrior(out *os.File, f model.File) {
	for _, have := range s.prior.Files {
		if have.Digest != f.Digest || s.prior.ID == s.rev.ID || mayChange(s.prior, have.Name) {
			continue
		}
		if in, err := os.Open(filepath.Join(s.folder.revision(s.prior.ID), have.Name)); err == nil {
			_ = out.Truncate(0)
			_, _ = io.CopyN(out, in, f.Size)
			_ = in.Close()
		}
		return
	}
}

// complete appends what out lacks. It retries until ctx ends, unless the disk fails or the daemon refuses for good.
func (s stager) complete(ctx context.Context, out *os.File, f model.File) error {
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
		d, err := s.link.fetch(ctx, wire.Fetch{Environment: s.name, Digest: f.Digest, Offset: size})
		if err != nil {
			continue
		}
		if err := receive(ctx, d, out, f.Size-size); err != nil {
			return err
		}
		if d.answer.Error != "" {
			s.log.Warn("a download will be retried", "file", f.Name, "err", d.answer.Error)
		}
	}
}

// receive copies up to most bytes. A connection that breaks is no error.
func receive(ctx context.Context, d delivery, out *os.File, most int64) error {
	defer d.conn.Close()
	defer context.AfterFunc(ctx, func() { _ = d.conn.Close() })()
	if d.answer.Error != "" && !d.answer.Retry {
		return errors.New(d.answer.Error)
	}
	buffer := make([]byte, min(most, 256<<10))
	for most > 0 {
		_ = d.conn.SetReadDeadline(time.Now().Add(downloadStall)) // if it is closed, Read says so
		n, broken := d.conn.Read(buffer[:min(most, int64(len(buffer)))])
		if _, err := out.Write(buffer[:n]); err != nil || broken != nil {
			return err
		}
		most -= int64(n)
	}
	return nil
}
