// This file streams a blob to a client while it arrives.
//
// The bytes go through a file. Otherwise a client that stops reading would fill the receive window of the agent's
// connection, which also carries the answers to its heartbeats.

package registry

import (
	"context"
	"io"
	"net/http"
	"os"
	"sync/atomic"
)

// download is a blob that can be read while it is being written.
type download struct {
	file   *os.File
	size   int64
	cancel context.CancelFunc
	done   chan struct{} // closed when the download has finished or failed; err is then valid
	err    error

	written atomic.Int64
	grew    chan struct{}
}

// startDownload runs fetch in the background. The caller must close the result.
func startDownload(ctx context.Context, dir string, size int64, fetch func(context.Context, io.Writer) error) (*download, error) {
	file, err := os.CreateTemp(dir, "blob")
	if err != nil {
		return nil, err
	}
	_ = os.Remove(file.Name()) // The error is ignored, because a leftover file is removed with the job's directories.
	ctx, cancel := context.WithCancel(ctx)
	d := &download{file: file, size: size, cancel: cancel, done: make(chan struct{}), grew: make(chan struct{}, 1)}
	go func() {
		defer close(d.done)
		d.err = fetch(ctx, d)
	}()
	return d, nil
}

func (d *download) Write(p []byte) (int, error) {
	n, err := d.file.Write(p)
	d.written.Add(int64(n))
	select {
	case d.grew <- struct{}{}:
	default:
	}
	return n, err
}

// ReadAt blocks until the requested bytes have arrived. It withholds the last byte until the digest is verified, so no
// client accepts a damaged blob.
func (d *download) ReadAt(p []byte, offset int64) (int, error) {
	for offset+int64(len(p)) > min(d.written.Load(), d.size-1) {
		select {
		case <-d.grew:
		case <-d.done:
			if d.err != nil {
				return 0, d.err
			}
			return d.file.ReadAt(p, offset)
		}
	}
	return d.file.ReadAt(p, offset)
}

// failure returns nil unless the download has ended with an error.
func (d *download) failure() error {
	select {
	case <-d.done:
		return d.err
	default:
		return nil
	}
}

func (d *download) close() {
	d.cancel()
	<-d.done
	_ = d.file.Close() // The error is ignored, because the file is already unlinked and no data can be lost.
}

// flushingWriter flushes the response header immediately, so that the client does not time out while waiting for it.
type flushingWriter struct{ http.ResponseWriter }

func (w flushingWriter) WriteHeader(status int) {
	w.ResponseWriter.WriteHeader(status)
	_ = http.NewResponseController(w.ResponseWriter).Flush() // The error is ignored, because the next write fails too.
}
