// This file tests that a slow upload completes while bytes move, and a stalled one times out. Time is virtual.

package s3http

import (
	"bytes"
	"context"
	"io"
	"net"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// uploadSlowly sends 4 MiB to a server that reads 16 KiB a second, and stops reading after readAtMost bytes.
func uploadSlowly(t *testing.T, readAtMost int) (*http.Response, error) {
	client, server := net.Pipe()
	defer server.Close()
	const size = 4 << 20
	go func() {
		for read := 0; read < readAtMost; <-time.After(time.Second) {
			n, err := io.CopyN(io.Discard, server, int64(min(16<<10, size-read)))
			if read += int(n); err != nil {
				return
			}
			if read == size {
				// Discard the rest of the request. The byte count above includes the HTTP header, so the end of the body is still unread.
				go func() { _, _ = io.Copy(io.Discard, server) }()
				<-time.After(time.Second)
				_, _ = io.WriteString(server, "HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
				return
			}
		}
	}()
	transport := NewTransport(nil)
	transport.Proxy = nil
	transport.DialContext = func(context.Context, string, string) (net.Conn, error) { return &movingConn{client}, nil }
	req, err := http.NewRequestWithContext(t.Context(), http.MethodPut, "http://127.0.0.1/blob", bytes.NewReader(make([]byte, size)))
	require.NoError(t, err)
	return transport.RoundTrip(req)
}

func TestSlowUploadCompletes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		resp, err := uploadSlowly(t, 1<<30)
		require.NoError(t, err)
		require.NoError(t, resp.Body.Close())
		require.Greater(t, time.Since(began), 10*stallTimeout)
	})
}

func TestStalledUploadTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		_, err := uploadSlowly(t, 1<<20)
		require.Error(t, err)
		require.InDelta(t, 64+stallTimeout.Seconds(), time.Since(began).Seconds(), 5)
	})
}
