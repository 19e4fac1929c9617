// This file tests paths with a small MTU or a long round trip, in virtual time.

package transport_test

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/netsim"
	"github.com/forgeyard/forgeyard/transport"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// narrowSocket drops outgoing packets that exceed a size.
type narrowSocket struct {
	net.PacketConn
	largest, dropped atomic.Int64
}

func (s *narrowSocket) WriteTo(p []byte, to net.Addr) (int, error) {
	if int64(len(p)) > s.largest.Load() {
		s.dropped.Add(1)
		return len(p), nil
	}
	return s.PacketConn.WriteTo(p, to)
}

const (
	daemonAddress = "10.0.0.1:7444"
	tunnelPayload = 1280 - 40 - 8 // the UDP payload over IPv6 with the minimum MTU
)

// tunnel is a test fixture with an agent that is connected to a daemon. The daemon writes to every stream for as long as the agent reads it.
type tunnel struct {
	*netsim.Network
	agent, daemon *side
	up, down      *narrowSocket
}

func newTunnel(t *testing.T, daemonLimits transport.Limits) tunnel {
	ca := authority(t)
	n := tunnel{Network: netsim.New(1)}
	n.Delay(time.Millisecond/10, time.Millisecond/10)
	n.up = &narrowSocket{PacketConn: n.Listen("10.0.0.2:7444")}
	n.down = &narrowSocket{PacketConn: n.Listen(daemonAddress)}
	n.up.largest.Store(tunnelPayload)
	n.down.largest.Store(tunnelPayload)
	n.agent = listen(t, options{conn: n.up, identity: identity(t, ca, pki.Subject{Cluster: ca.Cluster(), Kind: pki.KindAgent, ID: "a"})})
	n.daemon = listen(t, options{conn: n.down, identity: identity(t, ca, pki.Node(ca.Cluster(), nodeID())), accept: pki.KindAgent, limits: daemonLimits})
	n.daemon.HandleStream(transport.FamilyAgent, func(ctx context.Context, _ transport.Peer, s *transport.Stream) {
		for frame := make([]byte, 64<<10); s.WriteFrame(ctx, frame) == nil; {
		}
	})
	return n
}

func (n tunnel) download(t *testing.T, frames int) *transport.Stream {
	s, _, err := n.agent.OpenBulkStreamAddr(t.Context(), daemonAddress, transport.FamilyAgent)
	require.NoError(t, err)
	for range frames {
		_, err := s.ReadFrame(soon(t))
		require.NoError(t, err)
	}
	return s
}

func (n tunnel) connections() int { return len(n.daemon.PeerCertificates()) }

func TestEveryPacketFitsTheSmallestMTU(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTunnel(t, transport.Limits{})
		n.download(t, 4).Close()
		require.Zero(t, n.up.dropped.Load()+n.down.dropped.Load())
		require.Equal(t, 1, n.connections(), "a nearby daemon needs no bulk connection")
	})
}

func TestConnectionIsReplacedWhenThePathDropsFullSizePackets(t *testing.T) {
	for _, direction := range []string{"up", "down"} {
		t.Run(direction, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newTunnel(t, transport.Limits{})
				first := n.download(t, 1)
				n.download(t, 1)
				<-time.After(time.Minute)
				require.NoError(t, first.Context().Err(), "streams that nobody reads are no fault of the path")

				narrowed := map[string]*narrowSocket{"up": n.up, "down": n.down}[direction]
				narrowed.largest.Store(1000)
				<-time.After(15 * time.Second)
				require.ErrorContains(t, context.Cause(first.Context()), "the path drops UDP packets of 1200 bytes")

				narrowed.largest.Store(tunnelPayload)
				n.download(t, 1)
			})
		})
	}
}

func TestHighLatencyTransferStartsWithAFreshCongestionWindow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const roundTrip = 50 * time.Millisecond
		n := newTunnel(t, transport.Limits{})
		n.Delay(roundTrip/2, roundTrip/2)
		link, _, err := n.agent.OpenStreamAddr(t.Context(), daemonAddress, transport.FamilyAgent)
		require.NoError(t, err)
		n.Loss(0.1)
		<-time.After(time.Second)
		n.Loss(0)
		link.Close()
		require.Positive(t, n.Stats().Dropped)

		began := time.Now()
		s := n.download(t, 32)
		require.Less(t, time.Since(began), 20*roundTrip, "after a loss, 2 MiB take about 50 round trips")
		<-time.After(time.Minute)
		require.Equal(t, 2, n.connections(), "an open stream keeps its connection")
		s.Close()
		<-time.After(3 * time.Second)
		require.Equal(t, 1, n.connections())
	})
}

func TestFileTransferUsesTheExistingConnectionAtTheConnectionLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTunnel(t, transport.Limits{Connections: 1})
		n.Delay(25*time.Millisecond, 25*time.Millisecond)
		n.download(t, 1).Close()
		require.Equal(t, 1, n.connections())
	})
}

func TestAgentLearnsTheConditionOfADaemon(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTunnel(t, transport.Limits{})
		sick := transport.Condition{Fitness: transport.Sick, Cause: "its disk is slow"}
		n.daemon.ServeCondition(func(context.Context) transport.Condition { return sick })
		got, err := n.agent.AskCondition(t.Context(), daemonAddress, transport.FamilyAgent)
		require.NoError(t, err)
		require.Equal(t, sick, got)
	})
}
