// This file sets the packet size, and checks that the network path still delivers packets of that size.

package transport

import (
	"time"

	"github.com/forgeyard/forgeyard/transport/tasks"
)

// packetSize is the UDP payload of a full packet. It is the minimum that QUIC allows, and fits every path with an MTU
// of 1,280 bytes. Discovery of larger sizes is off, because quic-go never lowers a discovered size when the route
// changes.
const packetSize = 1200

const (
	// pathProbeSize is the largest datagram that quic-go puts into a packet of packetSize.
	pathProbeSize = packetSize - 37
	// pathProbeEvery is how many seconds to wait after a successful path probe before sending the next. A
	// probe checks that full-size packets reach the peer.
	pathProbeEvery = 5
	// maxLostPathProbes is how many consecutive probes may go unanswered before the connection is closed.
	// A probe counts as lost only if other packets are arriving.
	maxLostPathProbes = 8
)

// checkPath closes a dialled connection on which keep-alives arrive but full packets do not, so that its users
// reconnect. It returns when the connection is closed.
//
// The probes are datagrams, because flow control would hold back a stream behind a slow reader.
func (c *conn) checkPath() {
	tick := tasks.NewTicker(time.Second)
	defer tick.Stop()
	var check pathCheck
	for {
		select {
		case <-c.qc.Context().Done():
			return
		case <-tick.C:
		}
		check.advance(c.probeAnswered.Swap(false), c.qc.ConnectionStats().PacketsReceived)
		if check.lost >= maxLostPathProbes {
			c.e.log.Warn("connection closed: small packets arrive, but full ones do not; check the MTU of the path",
				"peer", c.peer.Subject, "remote", c.peer.Remote, "udp_payload", packetSize)
			c.close(CodeNetwork.Because("the path drops UDP packets of %d bytes", packetSize))
			return
		}
		if check.probing() && c.sendProbe(make([]byte, pathProbeSize), diallingEnd) != nil {
			return
		}
	}
}

// sendProbe sends a full-size probe packet, or the reply to one. It carries this end's counts of sent and received packets.
func (c *conn) sendProbe(probe []byte, from connectionEnd) error {
	c.counts().put(probe, from)
	return c.qc.SendDatagram(probe)
}

// receivePathProbes handles path probes until the connection is closed. The accepting side echoes them, and the
// dialling side records that they came back.
func (c *conn) receivePathProbes() {
	for {
		probe, err := c.qc.ReceiveDatagram(c.qc.Context())
		if err != nil {
			return
		}
		if c.dialled != "" {
			c.probeAnswered.Store(true)
			c.compareCounts(probe, acceptingEnd)
			continue
		}
		c.compareCounts(probe, diallingEnd)
		if c.sendProbe(probe, acceptingEnd) != nil {
			return
		}
	}
}

// pathCheck counts the lost probes of one connection.
type pathCheck struct {
	seconds int // seconds since the last answer
	lost    int
	packets uint64 // packets received on the connection so far
}

func (p *pathCheck) probing() bool { return p.seconds >= pathProbeEvery }

// advance updates the count of lost probes, and is called once a second. A second in which no packet arrived does not
// count as a loss, because the idle timeout handles total silence.
func (p *pathCheck) advance(answered bool, packets uint64) {
	if answered {
		*p = pathCheck{}
	} else if p.probing() && packets > p.packets {
		p.lost++
	}
	p.seconds++
	p.packets = packets
}
