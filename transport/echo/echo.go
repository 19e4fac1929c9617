// Package echo probes which process holds a UDP port. A reply identifies the process, and a refusal (ICMP port
// unreachable) suggests that there is none.
//
// Probes and replies share the port of a QUIC endpoint. They can be told apart from QUIC packets, which always have one
// of the two highest bits of their first byte set.
package echo

import (
	"bytes"
	"net"

	"github.com/forgeyard/forgeyard/fsm"
)

// Probes and replies have the same size, so that an attacker cannot use the port to amplify traffic.
const (
	magic   = "\x1eForgeyard echo 1"
	askKind = 1
	telKind = 2

	kindAt        = len(magic)
	nonceAt       = kindAt + 1
	nonceSize     = 16
	incarnationAt = nonceAt + nonceSize
	size          = incarnationAt + len(fsm.IncarnationID{})
)

// Dial opens a connected datagram socket to a host:port. Only such a socket gets an error when a port is closed.
type Dial func(addr string) (net.Conn, error)

// DialUDP implements Dial with a real UDP socket.
func DialUDP(addr string) (net.Conn, error) { return net.Dial("udp", addr) }

// Answer returns the reply to a probe packet. The reply identifies this process by the given
// incarnation. Answer returns false if the packet is not a probe.
func Answer(packet []byte, of fsm.IncarnationID) ([]byte, bool) {
	if len(packet) != size || string(packet[:kindAt]) != magic || packet[kindAt] != askKind {
		return nil, false
	}
	out := bytes.Clone(packet)
	out[kindAt] = telKind
	copy(out[incarnationAt:], of[:])
	return out, true
}

func question(nonce [nonceSize]byte) []byte {
	out := make([]byte, size)
	copy(out, magic)
	out[kindAt] = askKind
	copy(out[nonceAt:], nonce[:])
	return out
}

// parseReply parses a probe reply and returns the sender's incarnation. It returns false if the packet is malformed or has a different nonce.
func parseReply(packet []byte, nonce [nonceSize]byte) (fsm.IncarnationID, bool) {
	var of fsm.IncarnationID
	if len(packet) != size || string(packet[:kindAt]) != magic || packet[kindAt] != telKind || !bytes.Equal(packet[nonceAt:incarnationAt], nonce[:]) {
		return of, false
	}
	copy(of[:], packet[incarnationAt:])
	return of, true
}
