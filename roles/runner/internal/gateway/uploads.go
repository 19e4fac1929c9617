// This file implements resumable uploads, so that an agent that has reconnected continues where it stopped.

package gateway

import (
	"context"
	"errors"
	"io"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

const (
	// resumeTimeout is how long the gateway waits for an agent to resume an interrupted upload.
	resumeTimeout = 30 * time.Second
	// maxResumable limits how many uploads one daemon keeps resumable. An upload beyond the limit fails if its stream breaks.
	maxResumable = 64
)

var errUploadAbandoned = errors.New("the agent did not resume the interrupted upload")

// uploadKey identifies an upload within a lease. Its output name is empty if the blob belongs to a container image.
type uploadKey struct{ lease, output, digest string }

// putFunc stores the bytes of one upload.
type putFunc func(context.Context, io.Reader) (artifact.Blob, error)

// uploads holds the resumable uploads. The zero value is ready.
type uploads struct {
	mu   sync.Mutex
	open map[uploadKey]*upload
}

// upload is a resumable upload of one blob. It feeds a single call of a putFunc, even if the data arrives over several successive streams.
type upload struct {
	pipe  *io.PipeWriter
	abort func()

	done chan struct{} // closed when blob and err are set
	blob artifact.Blob
	err  error

	interrupt func() // cancels the newest stream; guarded by uploads.mu

	turn     chan struct{} // a lock, held by the stream that is writing to the upload; it guards the following fields
	received int64
	expiry   *time.Timer
}

// join returns the upload with this key, starting a new one if necessary. For an existing upload it interrupts the
// previous stream, whose connection may have died unnoticed. It returns nil if a new upload would exceed maxResumable.
func (us *uploads) join(key uploadKey, put putFunc, interrupt func()) *upload {
	us.mu.Lock()
	defer us.mu.Unlock()
	u := us.open[key]
	switch {
	case u != nil:
		u.interrupt()
	case len(us.open) >= maxResumable:
		return nil
	default:
		u = us.start(key, put)
	}
	u.interrupt = interrupt
	return u
}

// start registers a new upload, and runs put for it in the background. The caller must hold the mutex.
func (us *uploads) start(key uploadKey, put putFunc) *upload {
	ctx, cancel := context.WithCancel(context.Background())
	r, w := io.Pipe()
	u := &upload{pipe: w, done: make(chan struct{}), turn: make(chan struct{}, 1)}
	u.abort = func() {
		w.CloseWithError(&streamError{errUploadAbandoned})
		cancel()
	}
	u.expiry = time.AfterFunc(resumeTimeout, u.abort)
	if us.open == nil {
		us.open = map[uploadKey]*upload{}
	}
	us.open[key] = u
	tasks.Async(func() error {
		defer close(u.done)
		u.err = tasks.Protect(func() (err error) {
			u.blob, err = put(ctx, r)
			return err
		})
		u.abort() // Abort the upload, to unblock a stream that is still writing to it.
		us.mu.Lock()
		defer us.mu.Unlock()
		delete(us.open, key)
		return nil
	})
	return u
}

// abortAll aborts the uploads, and waits for their calls to the store to return.
func (us *uploads) abortAll() {
	us.mu.Lock()
	all := slices.Collect(maps.Values(us.open))
	us.mu.Unlock()
	for _, u := range all {
		u.abort()
		<-u.done
	}
}

// feed continues an upload over stream s. It tells the agent the offset to resume from, and copies the data to
// the artifact store. If s breaks, the upload stays open for resumeTimeout, so that the agent can resume it.
func (u *upload) feed(ctx context.Context, s wire.TransferStream) (artifact.Blob, error) {
	select {
	case u.turn <- struct{}{}:
		defer func() { <-u.turn }()
	case <-ctx.Done():
		return artifact.Blob{}, &streamError{ctx.Err()}
	}
	u.expiry.Stop()
	if err := u.copyFrom(ctx, s); err != nil {
		u.expiry.Reset(resumeTimeout)
		return artifact.Blob{}, err
	}
	_ = u.pipe.Close() // Closing a pipe never fails.
	defer context.AfterFunc(ctx, u.abort)()
	<-u.done
	if p, panicked := u.err.(*tasks.Panic); panicked {
		panic(p)
	}
	return u.blob, u.err
}

// copyFrom copies an upload from the agent's stream to the artifact store. It returns nil at the end
// of the data, or if the artifact store stops reading.
func (u *upload) copyFrom(ctx context.Context, s wire.TransferStream) error {
	if err := sendWithTimeout(ctx, s, wire.Frame{Ready: &wire.Ready{Offset: u.received}}); err != nil {
		return err
	}
	frames := &idleTimeoutReader{ctx: ctx, s: s}
	buffer := make([]byte, wire.MaxData)
	for {
		n, err := frames.Read(buffer)
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		stop := context.AfterFunc(ctx, u.abort) // Abort on cancellation, so that an agent that gives up on a hanging store can start the upload again.
		_, err = u.pipe.Write(buffer[:n])
		stop()
		if err != nil {
			return nil
		}
		u.received += int64(n)
	}
}
