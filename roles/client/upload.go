// This file uploads raw request bodies. If a daemon fails midway, the body is sent again from its beginning.

package client

import (
	"context"
	"errors"
	"io"
	"net/http"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
)

// uploadPause is how long a daemon may accept no bytes before the upload to it is abandoned. After the last byte, the
// daemon has this time plus access.StoreTime to respond.
const uploadPause = 30 * time.Second

// Upload describes a request that uploads data: its path, headers and body.
type Upload struct {
	Path   string
	Header http.Header
	Size   int64                         // -1 if it is not known
	Open   func() (io.ReadCloser, error) // called again for each endpoint that is tried
}

// Upload sends a request body that is safe to send more than once, and decodes the response into out.
func (c *Client) Upload(ctx context.Context, u Upload, out any) error {
	return c.each(ctx, true, func(ctx context.Context, e *endpoint) error {
		r, err := u.Open()
		if err != nil {
			return err
		}
		ctx, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		watch := time.AfterFunc(uploadPause, func() { cancel(errSilent) })
		defer watch.Stop()
		return e.call(ctx, request{
			method: http.MethodPost, path: u.Path, header: u.Header, stream: &watched{ReadCloser: r, watch: watch, size: u.Size}, size: u.Size,
		}, out)
	})
}

// errSilent is the cause with which a call to an unresponsive daemon is cancelled.
var errSilent = errors.New("the daemon does not respond")

// watched wraps an upload's request body, and resets the upload's timeout whenever data is read.
type watched struct {
	io.ReadCloser
	watch       *time.Timer
	taken, size int64 // the bytes read so far, and the total size
}

func (w *watched) Read(p []byte) (int, error) {
	w.watch.Reset(uploadPause)
	n, err := w.ReadCloser.Read(p)
	if w.taken += int64(n); w.taken == w.size || err != nil {
		w.watch.Reset(uploadPause + access.StoreTime(w.taken))
	}
	return n, err
}
