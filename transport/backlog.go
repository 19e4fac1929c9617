// This file applies backpressure to the socket's reader, so that a high-latency peer's packets are not dropped after
// they have arrived.
//
// quic-go queues at most 256 packets for a connection, which a fast transfer fills in a few milliseconds. The sender
// mistakes each overflow for congestion, and shrinks its window. The reader therefore pauses, and leaves further
// packets in the kernel's buffer.

package transport

import (
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"
)

const (
	// The reader pauses when more than backlogHigh packets of one peer are unprocessed, and resumes when backlogLow are
	// left.
	backlogHigh = 224
	backlogLow  = 128
	backlogPoll = 200 * time.Microsecond
	// backlogMaxPause limits how long the socket's reader waits for QUIC to process its backlog of packets. The wait
	// could otherwise last forever, because packets that QUIC discards, such as duplicates, never count as processed.
	backlogMaxPause = 50 * time.Millisecond
	// backlogCooldown is how long the socket's reader may not pause again after a pause has timed out. It
	// limits how much invalid packets can slow down reading.
	backlogCooldown = 250 * time.Millisecond
)

// backlog estimates how many packets of each peer have been read but not processed. The zero value is ready to use.
type backlog struct {
	mu    sync.Mutex
	peers map[netip.AddrPort]*peerBacklog

	// Only the socket's reader uses these fields.
	full          []*peerBacklog
	cooldownUntil time.Time
}

type peerBacklog struct {
	pending   int
	consumers []*consumer
}

// consumer tracks how many of a peer's packets one QUIC connection has processed.
type consumer struct {
	processed func() uint64
	counted   uint64
	distant   bool
}

func backlogKey(addr net.Addr) netip.AddrPort {
	udp, _ := addr.(*net.UDPAddr)
	at := udp.AddrPort()
	return netip.AddrPortFrom(at.Addr().Unmap(), at.Port())
}

// track registers a connection until stop is called. The callback `processed` must return the number of packets that the connection has handled.
func (b *backlog) track(remote net.Addr, distant bool, processed func() uint64) (stop func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.peers == nil {
		b.peers = map[netip.AddrPort]*peerBacklog{}
	}
	key := backlogKey(remote)
	peer := b.peers[key]
	if peer == nil {
		peer = &peerBacklog{}
		b.peers[key] = peer
	}
	added := &consumer{processed: processed, counted: processed(), distant: distant}
	peer.consumers = append(peer.consumers, added)
	return func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		peer.pending = 0
		peer.consumers = slices.DeleteFunc(peer.consumers, func(c *consumer) bool { return c == added })
		if len(peer.consumers) == 0 {
			delete(b.peers, key)
		}
	}
}

// add records a packet from the given peer that has been read from the socket but not yet processed.
func (b *backlog) add(from net.Addr) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if peer := b.peers[backlogKey(from)]; peer != nil {
		if peer.pending++; peer.pending == backlogHigh+1 {
			b.full = append(b.full, peer)
		}
	}
}

// wait blocks until the connections have room for more packets.
func (b *backlog) wait() {
	for _, peer := range b.full {
		if b.pending(peer) > backlogHigh && !b.drain(peer) {
			b.mu.Lock()
			peer.pending = 0
			b.mu.Unlock()
		}
	}
	b.full = b.full[:0]
}

// drain waits until the peer's backlog has fallen to backlogLow, and reports whether that happened in time.
func (b *backlog) drain(peer *peerBacklog) bool {
	began := time.Now()
	if began.Before(b.cooldownUntil) {
		return false
	}
	for b.pending(peer) > backlogLow {
		if time.Since(began) >= backlogMaxPause {
			b.cooldownUntil = time.Now().Add(backlogCooldown)
			return false
		}
		time.Sleep(backlogPoll)
	}
	return true
}

// pending estimates how many of a peer's packets have been read from the socket but not yet processed. It returns 0 for a low-latency
// peer. A backlog matters little there, because the peer's congestion window recovers immediately if packets are dropped.
func (b *backlog) pending(peer *peerBacklog) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	distant := false
	for _, c := range peer.consumers {
		processed := c.processed()
		peer.pending -= int(processed - c.counted)
		c.counted = processed
		distant = distant || c.distant
	}
	if !distant || peer.pending < 0 {
		peer.pending = 0
	}
	return peer.pending
}
