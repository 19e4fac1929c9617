// This file tests that an upload times out only when its publisher stops reading.

package coordinator

import (
	"context"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/release/model"
)

func TestUploadDoesNotTimeOutWhileItMakesProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file := func(context.Context) (io.ReadCloser, error) {
			return io.NopCloser(strings.NewReader("ten bytes.")), nil
		}
		oneByteEvery := func(pause time.Duration) error {
			return upload(t.Context(), time.Minute, file, func(ctx context.Context, open model.Opener) error {
				body, err := open(ctx)
				for err == nil {
					select {
					case <-ctx.Done():
						return context.Cause(ctx)
					case <-time.After(pause):
						_, err = body.Read(make([]byte, 1))
					}
				}
				return nil
			})
		}
		require.NoError(t, oneByteEvery(59*time.Second))
		require.ErrorContains(t, oneByteEvery(61*time.Second), "no answer within 1m")
	})
}
