// This file sends files to the fleet, and tracks which ones need not be sent.

package releasefiles

import (
	"context"
	"errors"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	artifact "github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// These constants limit concurrent uploads. Concurrency hides the latency of the daemon and its store, and the limits
// leave most of a daemon's upload slots to other clients.
const (
	smallFile   = 1 << 20 // bytes
	smallAtOnce = 32
	largeAtOnce = 8
)

// A daemon returns codeBusy when it is handling too many uploads. The CLI retries, and gives up once no upload has succeeded for busyPatience.
const (
	codeBusy     = "FY-API-013"
	busyPatience = time.Minute
)

const awaitedUpload = "the daemon to write the uploaded files to the artifact store; if this persists, see: forgeyard cluster doctor"

// Uploader uploads the files of the release that is being shipped.
type Uploader struct {
	Client *client.Client // If Client is nil, nothing may be uploaded.
	Plan   model.ShipmentPlan
	Meter  *Meter

	streaming sync.WaitGroup
	mu        sync.Mutex
	streams   []*io.PipeWriter
	sent      []artifact.Digest
	lastSent  time.Time
}

func (u *Uploader) has(d artifact.Digest) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return slices.Contains(u.Plan.Files, d) || slices.Contains(u.sent, d)
}

func (u *Uploader) markSent(d artifact.Digest) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.sent, u.lastSent = append(u.sent, d), time.Now()
}

// stalled reports whether an upload that started at the given time has waited too long for a busy daemon.
func (u *Uploader) stalled(began time.Time) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return min(time.Since(began), time.Since(u.lastSent)) > busyPatience
}

// layerWith returns the newest image layer stored in the fleet whose uncompressed digest is diffID.
func (u *Uploader) layerWith(diffID artifact.Digest) (model.Layer, bool) {
	if i := slices.IndexFunc(u.Plan.Layers, func(l model.Layer) bool { return l.DiffID == diffID }); i >= 0 {
		return u.Plan.Layers[i], true
	}
	return model.Layer{}, false
}

// stream returns a writer that uploads an image layer while it is still being compressed. A failure is
// harmless, because Upload then sends the finished file.
func (u *Uploader) stream(ctx context.Context) io.WriteCloser {
	r, w := io.Pipe()
	u.mu.Lock()
	defer u.mu.Unlock()
	u.streams = append(u.streams, w)
	u.streaming.Go(func() {
		defer r.Close()
		if stored, err := u.Client.StreamReleaseFile(ctx, r); err == nil {
			u.markSent(stored.Digest)
		}
	})
	return streamWriter{w, u.Meter}
}

// streamWriter counts the bytes of a stream, and discards them once the stream has failed.
type streamWriter struct {
	*io.PipeWriter
	meter *Meter
}

func (w streamWriter) Write(p []byte) (int, error) {
	n, _ := w.PipeWriter.Write(p)
	w.meter.add(int64(n))
	return len(p), nil
}

// endStreams aborts the streaming uploads of incomplete layers, and waits for the other streaming uploads to finish.
func (u *Uploader) endStreams() {
	u.mu.Lock()
	for _, w := range u.streams {
		w.CloseWithError(errors.New("the layer is incomplete"))
	}
	u.mu.Unlock()
	// The error is ignored, because Awaiting only returns the function's result, which is nil.
	_ = u.Meter.Awaiting(awaitedUpload, func() error { u.streaming.Wait(); return nil })
}

// Upload sends the files that the fleet lacks, several at a time. After an error, another call sends the rest.
func (u *Uploader) Upload(ctx context.Context, files []File) error {
	defer u.Meter.erase()
	missing, size := map[artifact.Digest]File{}, int64(0)
	for _, f := range files {
		if _, repeated := missing[f.Digest]; !repeated && !u.has(f.Digest) {
			missing[f.Digest] = f
			size += f.Size
		}
	}
	u.Meter.expect(size)
	uploads, ctx := errgroup.WithContext(ctx)
	small, large := make(chan struct{}, smallAtOnce), make(chan struct{}, largeAtOnce)
	for _, f := range missing {
		slots := large
		if f.Size < smallFile {
			slots = small
		}
		uploads.Go(func() error {
			select {
			case slots <- struct{}{}:
				defer func() { <-slots }()
				return u.send(ctx, f)
			case <-ctx.Done():
				return ctx.Err()
			}
		})
	}
	return u.Meter.Awaiting(awaitedUpload, uploads.Wait)
}

// send uploads one file. It retries while the daemon is busy, because all clients share its upload slots.
func (u *Uploader) send(ctx context.Context, f File) error {
	var counted atomic.Int64
	pause := backoff.Pause{First: 50 * time.Millisecond, Limit: time.Second}
	for began := time.Now(); ; {
		err := f.Upload(ctx, u.Client, func(sent int64) { u.Meter.add(sent - counted.Swap(sent)) })
		if err == nil {
			u.markSent(f.Digest)
		}
		refused, ok := errors.AsType[*client.Error](err)
		if !ok || refused.Problem.Code != codeBusy || u.stalled(began) || pause.Sleep(ctx) != nil {
			return err
		}
	}
}
