// This file tests stopping a daemon while it serves requests.

package bubble

import (
	"io"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/server"
)

func TestDaemonStopsWithoutErrorDespiteAnUnfinishedRequest(t *testing.T) {
	operate(t, 1, 1, func(t *testing.T, f *Fleet) {
		body, sender := io.Pipe() // a client that never finishes its request
		answered := make(chan error, 1)
		go func() {
			resp, err := f.Nodes[0].Client().Post("http://localhost/v1/runs", "application/json", body)
			if err == nil {
				_ = resp.Body.Close()
			}
			answered <- err
		}()
		f.pass(time.Second)

		began := time.Now()
		f.Nodes[0].Stop() // Stop fails the test if the daemon exits with an error.
		require.GreaterOrEqual(t, time.Since(began), server.StopTimeout, "the request was still running")
		require.NoError(t, sender.Close())
		require.Error(t, <-answered)
	})
}
