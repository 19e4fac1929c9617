// This file defines the limits and timeouts of an endpoint.

package transport

import (
	"time"

	"github.com/forgeyard/forgeyard/transport/pki"
)

// Limits holds the limits and timeouts of an endpoint. A zero field takes its default.
type Limits struct {
	// Handshakes limits the incoming connections that have not completed the hello yet. The default is 64.
	Handshakes int
	// Connections limits all connections, in both directions. The default is 256 between nodes, and 4096 with agents.
	Connections int
	// PerPeer limits the connections of one peer, in both directions. The default is 4.
	PerPeer int
	// Streams limits the streams that a peer may have open on one connection. The default is 256.
	Streams int64

	// Handshake is the timeout of the QUIC handshake. The hello exchange has a separate timeout of the same length. The default is 2 s.
	Handshake time.Duration
	// Idle is the silence after which a connection is closed. The default is 3 s between nodes, and 10 s with agents.
	Idle time.Duration
	// KeepAlive is how often an idle connection is probed. The default is 1 s.
	KeepAlive time.Duration
	// BackoffMax is the longest pause between two attempts to reach a peer. The default is 500 ms.
	BackoffMax time.Duration
}

// DefaultCallTimeout is the timeout for a call, or for opening a stream, if the context has no deadline.
const DefaultCallTimeout = 5 * time.Second

// MaxCallTimeout is the longest time that a handler may take for one call, even if the caller would wait longer.
const MaxCallTimeout = time.Minute

const backoffFirst = 20 * time.Millisecond

func (l Limits) withDefaults(agents bool) Limits {
	connections, idle := 256, 3*time.Second
	if agents {
		connections, idle = 4096, 10*time.Second
	}
	def(&l.Handshakes, 64)
	def(&l.Connections, connections)
	def(&l.PerPeer, 4)
	def(&l.Streams, 256)
	def(&l.Handshake, 2*time.Second)
	def(&l.Idle, idle)
	def(&l.KeepAlive, time.Second)
	def(&l.BackoffMax, 500*time.Millisecond)
	return l
}

func def[T int | int64 | time.Duration](v *T, d T) {
	if *v <= 0 {
		*v = d
	}
}

// withAgents reports whether an endpoint carries traffic between nodes and agents or hosts, rather than between nodes.
func withAgents(accept, own pki.Kind) bool {
	return accept == pki.KindAgent || own == pki.KindAgent || own == pki.KindHost
}
