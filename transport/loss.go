// This file measures how many packets the network loses between two nodes.
//
// QUIC's own count of lost packets is far too low for that, because it leaves out acknowledgements and the packets that
// it resends after a timeout. The two ends therefore exchange their counts of sent and received packets, in the padding
// of the path probes.

package transport

import (
	"encoding/binary"
	"slices"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/fsm"
)

const (
	// lossSamples is how many samples a connection keeps for measuring packet loss. Each holds the packet
	// counts of both ends. Together they span about 20 seconds.
	lossSamples = 5
	// lossSampleLife is how long after its last sample a connection is still included in the measurement of packet
	// loss.
	lossSampleLife = 3 * pathProbeEvery * time.Second
	// minLossPackets is the fewest packets from which a loss rate is computed. With fewer, the rate would be mostly
	// chance.
	minLossPackets = 50
)

// PacketLoss returns the packet loss to and from a node over about the last 20 seconds, from 0 to 1. It returns false
// if too few packets were counted.
func (e *Endpoint) PacketLoss(node fsm.NodeID) (share float64, known bool) {
	var total packetCounts
	for _, c := range e.peers.of(nodeKey(node)) {
		total = total.plus(c.loss.recent(time.Now()))
	}
	if total.sent < minLossPackets {
		return 0, false
	}
	return max(0, 1-float64(total.received)/float64(total.sent)), true
}

type packetCounts struct{ sent, received uint64 }

func (p packetCounts) plus(q packetCounts) packetCounts {
	return packetCounts{p.sent + q.sent, p.received + q.received}
}

// connectionEnd identifies the dialling or the accepting side of a connection. A probe packet uses it to say which
// side's packet counts it carries.
type connectionEnd byte

const (
	diallingEnd connectionEnd = iota + 1
	acceptingEnd
)

// countsSize is the size in bytes of a probe packet's header: a connectionEnd, then the numbers of sent and received packets.
const countsSize = 1 + 8 + 8

// put writes one end's counts of sent and received packets to the start of a probe packet.
func (p packetCounts) put(probe []byte, of connectionEnd) {
	if len(probe) >= countsSize {
		probe[0] = byte(of)
		binary.BigEndian.PutUint64(probe[1:], p.sent)
		binary.BigEndian.PutUint64(probe[9:], p.received)
	}
}

// countsIn decodes the counts of sent and received packets from a probe packet. It returns false if
// the packet is too short, or if its counts are not from the requested end of the connection.
func countsIn(probe []byte, of connectionEnd) (packetCounts, bool) {
	if len(probe) < countsSize || connectionEnd(probe[0]) != of {
		return packetCounts{}, false
	}
	return packetCounts{binary.BigEndian.Uint64(probe[1:]), binary.BigEndian.Uint64(probe[9:])}, true
}

// lossMeter keeps the recent samples of one connection's packet counts. Each sample is the sum of both ends' counts.
type lossMeter struct {
	mu      sync.Mutex
	samples []packetCounts // oldest first
	updated time.Time
}

func (m *lossMeter) add(both packetCounts, now time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if n := len(m.samples); n > 0 && (both.sent < m.samples[n-1].sent || both.received < m.samples[n-1].received) {
		return // This probe arrived out of order, so its counts are outdated.
	}
	if len(m.samples) == lossSamples {
		m.samples = slices.Delete(m.samples, 0, 1)
	}
	m.samples, m.updated = append(m.samples, both), now
}

// recent returns how many packets were sent and received between the oldest sample and the newest one.
func (m *lossMeter) recent(now time.Time) packetCounts {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.samples) == 0 || now.Sub(m.updated) > lossSampleLife {
		return packetCounts{}
	}
	first, last := m.samples[0], m.samples[len(m.samples)-1]
	return packetCounts{last.sent - first.sent, last.received - first.received}
}

func (c *conn) counts() packetCounts {
	stats := c.qc.ConnectionStats()
	return packetCounts{stats.PacketsSent, stats.PacketsReceived}
}

// compareCounts records a packet loss sample by comparing the local packet counts with those in the peer's probe packet.
func (c *conn) compareCounts(probe []byte, from connectionEnd) {
	if theirs, ok := countsIn(probe, from); ok {
		c.loss.add(theirs.plus(c.counts()), time.Now())
	}
}
