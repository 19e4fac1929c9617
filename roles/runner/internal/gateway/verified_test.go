// This test checks when a stored layer is verified.

package gateway

import (
	"context"
	"io"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/artifact/model"
)

// oneLayer is a fake artifact store with one blob. Each read takes a second and returns the error in
// the field "end". If that field is nil, the blob is endless.
type oneLayer struct {
	artifact.Kept
	blob artifact.Blob
	end  error
	gets int
}

func (l *oneLayer) Stat(context.Context, model.Digest) (artifact.Blob, error) { return l.blob, nil }

func (l *oneLayer) Get(context.Context, model.Digest) (io.ReadCloser, int64, error) {
	l.gets++
	return io.NopCloser(l), l.blob.Size, nil
}

func (l *oneLayer) Read([]byte) (int, error) {
	<-time.After(time.Second)
	return 0, l.end
}

func TestGatewayDoesNotRereadAVerifiedLayer(t *testing.T) {
	stored := artifact.Blob{Size: 7, Modified: time.UnixMilli(5_250)}
	for name, c := range map[string]struct {
		known     artifact.Blob
		end, want error
		gets      int // the expected number of reads after two calls
	}{
		"unknown":                    {end: io.EOF, gets: 1},
		"known":                      {known: stored},
		"known to the second, as S3": {known: artifact.Blob{Size: 7, Modified: time.Unix(5, 0)}},
		"known with another time":    {known: artifact.Blob{Size: 7, Modified: time.Unix(4, 0)}, end: io.EOF, gets: 1},
		"known with another size":    {known: artifact.Blob{Size: 8, Modified: stored.Modified}, end: io.EOF, gets: 1},
		"too slow to verify":         {gets: 1},
		"corrupt":                    {end: artifact.ErrCorrupt, want: artifact.ErrCorrupt, gets: 2},
		"unreadable":                 {end: syscall.EIO, want: syscall.EIO, gets: 2},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var v verifiedBlobs
				if c.known.Size > 0 {
					v.add(c.known)
				}
				area := &oneLayer{blob: stored, end: c.end}
				for range 2 {
					_, err := v.stat(t.Context(), area, stored.Digest)
					require.ErrorIs(t, err, c.want)
				}
				require.Equal(t, c.gets, area.gets)
			})
		})
	}
}
