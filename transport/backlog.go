// Backpressure on the socket's reader, so that packets of a distant peer are not dropped after they have arrived.
//
// quic-go queues at most 256 packets for a connection, which a fast transfer fills in a few milliseconds. The sender takes
// each overflow for congestion, and shrinks its window. The reader therefore leaves further packets in the kernel's buffer.

package transport

import (
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"
)

const (
	// The reader pauses when more than backlogHigh packets of one peer are unprocessed, until backlogLow are left.
	backlogHigh = 224
	backlogLow  = 128
	backlogPoll = 200 * time.Microsecond
	// backlogPatience limits one pause. Packets that QUIC discards, such as duplicates, never count as processed.
	backlogPatience = 50 * time.Millisecond
	// backlogRest is the time without pauses after one has run out, so that invalid packets cannot slow the socket down much.
	backlogRest = 250 * time.Millisecond
)

// backlog estimates how many packets of each peer have been read but not processed. The zero value is ready.
type backlog struct {
	mu    sync.Mutex
	peers map[netip.AddrPort]*peerBacklog

	// Only the socket's reader uses these fields.
	full      []*peerBacklog
	restUntil time.Time
}

type peerBacklog struct {
	pending   int
	consumers []*consumer
}

// consumer is one connection of a peer.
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

// track adds a connection until the returned function is called. processed returns the number of packets that it has handled.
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

// add counts a packet that has been read.
func (b *backlog) add(from net.Addr) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if peer := b.peers[backlogKey(from)]; peer != nil {
		if peer.pending++; peer.pending == backlogHigh+1 {
			b.full = append(b.full, peer)
		}
	}
}

// wait returns when the connections have room for more packets.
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

// drain reports whether the peer's backlog has fallen to backlogLow in time.
func (b *backlog) drain(peer *peerBacklog) bool {
	began := time.Now()
	if began.Before(b.restUntil) {
		return false
	}
	for b.pending(peer) > backlogLow {
		if time.Since(began) >= backlogPatience {
			b.restUntil = time.Now().Add(backlogRest)
			return false
		}
		time.Sleep(backlogPoll)
	}
	return true
}

// pending updates the estimate for a peer. It is 0 for a nearby peer, whose window recovers at once from a loss.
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
