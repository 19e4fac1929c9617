// This file tests, in virtual time, when the socket's reader pauses.

package transport

import (
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestSocketReaderAppliesBackpressureOnlyToHighLatencyPeers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b backlog
		var processed atomic.Uint64
		address := func(port int) net.Addr { return &net.UDPAddr{IP: net.IPv4(10, 0, 0, 1), Port: port} }
		distant, nearby, stranger := address(1), address(2), address(3)
		stopDistant := b.track(distant, true, processed.Load)
		stopNearby := b.track(nearby, false, func() uint64 { return 0 })
		pauseAfter := func(from net.Addr, packets int) time.Duration {
			began := time.Now()
			for range packets {
				b.add(from)
				b.wait()
			}
			return time.Since(began)
		}
		require.Zero(t, pauseAfter(nearby, 1000))
		require.Zero(t, pauseAfter(stranger, 1000))
		require.Zero(t, pauseAfter(distant, backlogHigh))

		time.AfterFunc(5*time.Millisecond, func() { processed.Store(backlogHigh) })
		require.InDelta(t, 5*time.Millisecond, pauseAfter(distant, 1), float64(backlogPoll))
		require.Equal(t, backlogMaxPause, pauseAfter(distant, 10_000), "packets that are never processed cost one pause")

		stopDistant()
		stopNearby()
		require.Empty(t, b.peers)
	})
}
