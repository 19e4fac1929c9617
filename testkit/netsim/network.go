// Package netsim is an in-memory packet network with faults. It runs no goroutine and lives in a testing/synctest bubble.
package netsim

import (
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"sync"
	"time"
)

// Network carries packets between the connections made by Listen. Its random faults are reproducible: the
// same seed and the same order of writes give the same result. All methods are safe for concurrent use.
type Network struct {
	mu    sync.Mutex
	rnd   *rand.Rand
	conns map[netip.AddrPort]*packetConn
	cuts  map[link]bool
	off   map[netip.AddrPort]bool
	bad   Weather
	min   time.Duration
	max   time.Duration
	lags  map[netip.AddrPort]time.Duration
	lossy map[netip.AddrPort]float64
	holds map[netip.AddrPort]time.Time // when each Hold expires
	last  map[link]uint64              // the highest sequence number of any packet that has arrived in each direction
	rate  int                          // bytes per second in each direction; 0 is unlimited
	busy  map[link]time.Time           // until when each direction is busy transmitting earlier packets
	seq   uint64
	stats Stats
	spent map[link]int // the number of packets that a partition has dropped in this direction

	loseRefusals bool
	rejected     map[netip.AddrPort]bool           // the addresses at which packets from connected sockets are refused
	behind       map[netip.AddrPort]netip.AddrPort // maps a socket from DialAs to the address whose faults it shares
	further      uint16                            // the number of sockets that DialAs has created
}

// bufferTime is the queue size of a rate-limited link, measured in transmission time. Like a router, the link drops packets when the queue is full.
const bufferTime = 100 * time.Millisecond

// link is one direction between two addresses.
type link struct{ from, to netip.AddrPort }

// Weather describes the random faults of all links, in addition to their base delay.
type Weather struct {
	Loss      float64       // this share of the packets is dropped, 0 to 1
	Duplicate float64       // the fraction of packets that are delivered twice
	Reorder   float64       // Reorder is the fraction of packets that are delayed by up to HoldBack, so that later packets overtake them.
	HoldBack  time.Duration // maximum delay of a reordered packet
	Slow      time.Duration // maximum extra delay of every packet
}

// Stats counts packets since the network was made.
type Stats struct {
	Sent      int // packets that were written to a socket
	Delivered int // packets that reached a receiver's queue
	Lost      int // packets lost to the loss rate, a cut, a full queue or a missing listener
	Refused   int // packets from connected sockets to an address at which nobody listens, or which rejects them

	Dropped    int // the part of Lost that is due to the loss rate
	Cut        int // the part of Lost that is due to partitions, including packets in flight
	Duplicated int // packets that Weather.Duplicate delivered a second time
	Overtaken  int // packets that Weather.Reorder delayed so that a later packet arrived first
	Slowed     int // packets that were delayed by Weather, Lag or Hold
}

// New makes a network without faults or delay.
func New(seed uint64) *Network {
	return &Network{
		rnd:   rand.New(rand.NewPCG(seed, seed^0x5851f42d4c957f2d)),
		conns: map[netip.AddrPort]*packetConn{},
		cuts:  map[link]bool{},
		off:   map[netip.AddrPort]bool{},
		last:  map[link]uint64{},
		spent: map[link]int{},
		lags:  map[netip.AddrPort]time.Duration{},
		lossy: map[netip.AddrPort]float64{},
		holds: map[netip.AddrPort]time.Time{},
		busy:  map[link]time.Time{},

		rejected: map[netip.AddrPort]bool{}, behind: map[netip.AddrPort]netip.AddrPort{},
	}
}

// Listen opens a socket at an ip:port. It panics if the address is malformed or in use, because both
// are bugs in the test. Closing a socket frees its address.
func (n *Network) Listen(addr string) net.PacketConn {
	at := parse(addr)
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.conns[at] != nil {
		panic(fmt.Sprintf("netsim: %s is in use", addr))
	}
	c := &packetConn{n: n, at: at, changed: make(chan struct{})}
	n.conns[at] = c
	return c
}

// Cut partitions two addresses from each other, and also drops the packets that are in flight.
func (n *Network) Cut(a, b string) {
	n.CutOneWay(a, b)
	n.CutOneWay(b, a)
}

// CutOneWay stops the packets from one address to the other only.
func (n *Network) CutOneWay(from, to string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.cuts[link{parse(from), parse(to)}] = true
}

// Isolate partitions an address from all other addresses that are open now.
func (n *Network) Isolate(addr string) {
	at := parse(addr)
	n.mu.Lock()
	defer n.mu.Unlock()
	for other := range n.conns {
		if other != at {
			n.cuts[link{at, other}], n.cuts[link{other, at}] = true, true
		}
	}
}

// Heal removes the partition between two addresses.
func (n *Network) Heal(a, b string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.cuts, link{parse(a), parse(b)})
	delete(n.cuts, link{parse(b), parse(a)})
}

// HealAll removes all partitions.
func (n *Network) HealAll() {
	n.mu.Lock()
	defer n.mu.Unlock()
	clear(n.cuts)
}

// Unplug simulates a dead process at addr, by dropping all its incoming and outgoing packets until
// Plug is called. Peers are not notified, but a connected socket that sends to addr gets a refusal.
func (n *Network) Unplug(addr string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.off[parse(addr)] = true
}

// Plug undoes Unplug.
func (n *Network) Plug(addr string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.off, parse(addr))
}

// Loss drops this share of the packets, 0 to 1.
func (n *Network) Loss(share float64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.bad.Loss = share
}

// SetWeather sets the random faults of all links.
func (n *Network) SetWeather(w Weather) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.bad = w
}

// Delay holds each packet back for a time drawn from [least, most], so packets overtake each other.
func (n *Network) Delay(least, most time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.min, n.max = least, max(least, most)
}

// Lag adds a delay to every packet from and to an address, as if its process were overloaded. Zero removes it.
func (n *Network) Lag(addr string, by time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.lags[parse(addr)] = by
}

// LossAt drops a share of the packets from and to an address, as a bad network card does; 0 removes the fault.
func (n *Network) LossAt(addr string, share float64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.lossy[parse(addr)] = share
}

// Hold delays the packets from and to an address until the duration d has passed. To the others, its process seems paused.
func (n *Network) Hold(addr string, d time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.holds[parse(addr)] = time.Now().Add(d)
}

// Rate limits the bandwidth of each link direction; 0 removes the limit. Packets are dropped while more than 100 ms of
// data is queued.
func (n *Network) Rate(bytesPerSecond int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.rate = bytesPerSecond
	clear(n.busy)
}

// transmit returns how long a packet takes to leave a rate-limited link, or false if the link's queue is full. The caller holds mu.
func (n *Network) transmit(l link, size int) (time.Duration, bool) {
	if n.rate <= 0 {
		return 0, true
	}
	now := time.Now()
	from := n.busy[l]
	if from.Before(now) {
		from = now
	}
	if from.Sub(now) > bufferTime {
		return 0, false
	}
	n.busy[l] = from.Add(time.Duration(size) * time.Second / time.Duration(n.rate))
	return n.busy[l].Sub(now), true
}

// Stats returns the counts so far.
func (n *Network) Stats() Stats {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.stats
}

// send routes one packet. The payload is copied.
func (n *Network) send(from, to netip.AddrPort, payload []byte) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.stats.Sent++
	// Draw the random values for every packet, even a dropped one, so that a partition does not change the later random sequence.
	l := n.cable(link{from, to})
	lost := n.rnd.Float64() < n.bad.Loss+n.lossy[l.from]+n.lossy[l.to]
	delay := n.min + n.upTo(n.max-n.min)
	slow := n.upTo(n.bad.Slow) + n.lags[l.from] + n.lags[l.to]
	if len(n.holds) > 0 {
		slow += max(0, time.Until(n.holds[l.from]), time.Until(n.holds[l.to]))
	}
	held, hold := n.rnd.Float64() < n.bad.Reorder, n.upTo(n.bad.HoldBack)
	twice, again := n.rnd.Float64() < n.bad.Duplicate, n.upTo(2*n.max)
	switch {
	case n.stopped(l):
		n.stats.Lost++
		n.stop(l)
		return
	case n.conns[to] == nil:
		n.stats.Lost++
		return
	case lost:
		n.stats.Lost++
		n.stats.Dropped++
		return
	}
	leaves, fits := n.transmit(l, len(payload))
	if !fits {
		n.stats.Lost++
		return
	}
	if slow > 0 {
		n.stats.Slowed++
	}
	if held {
		slow += hold
	}
	p := packet{from: from, held: held, due: time.Now().Add(leaves + delay + slow), payload: append([]byte(nil), payload...)}
	if n.deliver(to, p) && twice {
		p.held, p.due = false, p.due.Add(again)
		if n.deliver(to, p) {
			n.stats.Duplicated++
		}
	}
}

// upTo returns a random duration below d. The caller holds mu.
func (n *Network) upTo(d time.Duration) time.Duration {
	return time.Duration(n.rnd.Float64() * float64(d))
}

// deliver puts a packet into its receiver's queue; the caller holds mu.
func (n *Network) deliver(to netip.AddrPort, p packet) bool {
	n.seq++
	p.seq = n.seq
	if !n.conns[to].push(p) {
		n.stats.Lost++
		return false
	}
	n.stats.Delivered++
	return true
}

// cable returns the link whose simulated faults apply to packets sent over l. A socket that is behind
// another address shares that address's faults. The caller holds mu.
func (n *Network) cable(l link) link {
	if of, ok := n.behind[l.from]; ok {
		l.from = of
	}
	if of, ok := n.behind[l.to]; ok {
		l.to = of
	}
	return l
}

// stopped reports whether packets of this direction go nowhere; the caller holds mu.
func (n *Network) stopped(l link) bool { return n.cuts[l] || n.off[l.from] || n.off[l.to] }

// stop counts a packet that is dropped by a partition. The caller holds mu.
func (n *Network) stop(l link) {
	n.stats.Cut++
	if n.cuts[l] {
		n.spent[l]++
	}
}

// Stopped returns how many packets from one address to the other have been dropped by partitions so far.
func (n *Network) Stopped(from, to string) int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.spent[link{parse(from), parse(to)}]
}

// arrive is called at p's delivery time, and reports whether p gets through to its destination. If p
// was delayed and a later packet arrived first, arrive counts p as overtaken.
func (n *Network) arrive(p *packet, to netip.AddrPort) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	l := n.cable(link{p.from, to})
	if n.stopped(l) {
		n.stop(l)
		return false
	}
	if p.seq < n.last[l] && p.held {
		n.stats.Overtaken++
	}
	n.last[l] = max(n.last[l], p.seq)
	return true
}

func (n *Network) leave(c *packetConn) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.conns[c.at] == c {
		delete(n.conns, c.at)
		delete(n.behind, c.at)
	}
}

func parse(addr string) netip.AddrPort {
	at, err := netip.ParseAddrPort(addr)
	if err != nil {
		panic("netsim: " + err.Error())
	}
	return at
}
