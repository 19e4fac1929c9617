// This file implements an idle timeout for uploading a release's files to a publisher. The timeout restarts whenever the publisher reads more data.

package coordinator

import (
	"context"
	"fmt"
	"io"
	"math"
	"time"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/roles/release/model"
)

// upload calls a publisher method that uploads a file. Unlike the function "do", it sets no overall
// timeout. The call times out only if the method reads nothing from the file for idleTimeout.
func upload(ctx context.Context, idleTimeout time.Duration, open model.Opener, method func(context.Context, model.Opener) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stalled := time.AfterFunc(idleTimeout, func() { cancel(fmt.Errorf("no answer within %s", idleTimeout)) })
	defer stalled.Stop()
	worker := actors.EntryOf(ctx)
	return do(ctx, math.MaxInt64, func(ctx context.Context) error {
		return method(ctx, func(ctx context.Context) (io.ReadCloser, error) {
			body, err := open(ctx)
			if err != nil {
				return nil, err
			}
			return watchedFile{body, func() {
				stalled.Reset(idleTimeout)
				worker.Progressed()
			}}, nil
		})
	})
}

type watchedFile struct {
	io.ReadCloser
	moved func()
}

func (f watchedFile) Read(p []byte) (int, error) {
	n, err := f.ReadCloser.Read(p)
	if n > 0 {
		f.moved()
	}
	return n, err
}
