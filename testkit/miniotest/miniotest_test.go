//go:build e2e

// This file tests that the server runs until Stop, even if threads of the test binary exit.

package miniotest

import (
	"net"
	"runtime"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
)

// endThreads makes the Go runtime's idle OS threads exit, by locking goroutines to them and returning without unlocking.
// This imitates package fleet, which loses a thread in the same way whenever one of its child processes exits.
func endThreads() {
	for range 10 {
		var locked, returned sync.WaitGroup
		locked.Add(20)
		for range 20 {
			returned.Go(func() {
				runtime.LockOSThread()
				locked.Done()
				locked.Wait()
			})
		}
		returned.Wait()
	}
}

func TestMinIOKeepsRunningWhenThreadsOfTheTestProcessExit(t *testing.T) {
	t.Cleanup(Stop)
	for range 3 { // Repeat the test. It passes trivially if the server happens to be started from the main thread, which never exits.
		bucket := New(t, nil)
		endThreads()
		exists, err := bucket.Client.BucketExists(t.Context(), bucket.Name)
		require.NoError(t, err)
		require.True(t, exists)

		address := start(t)
		Stop()
		_, err = net.Dial("tcp", address)
		require.ErrorContains(t, err, "connection refused")
	}
}
