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

// endThreads makes the Go runtime's idle OS threads exit. It locks goroutines to them and returns without
// unlocking, so the runtime discards the threads. The same happens in package fleet whenever a process exits.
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
	for range 3 { // Start the server several times. The main thread never exits, so a single start on that thread could pass by chance.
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
