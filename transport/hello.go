// This file defines the hello, the message with which each side of a new connection describes itself. A connection counts as established only once the hello
// has been answered.

package transport

import (
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// Hello is the first message on a connection, in which each side describes itself.
type Hello struct {
	Cluster fsm.ClusterID `cbor:"1,keyasint"`
	// Generation is the generation in which the sender's Raft log was created. It rises only in a recovery
	// from a lost quorum. A sender that does not know it, such as a joining node or an agent, sends 0.
	Generation  fsm.Generation    `cbor:"2,keyasint"`
	ID          string            `cbor:"3,keyasint"` // must match the certificate
	Incarnation fsm.IncarnationID `cbor:"4,keyasint"`
	ProtocolMin uint32            `cbor:"5,keyasint"`
	ProtocolMax uint32            `cbor:"6,keyasint"`
	Endpoint    string            `cbor:"7,keyasint,omitempty"` // the host:port at which the sender can be dialled; at most fsm.MaxEndpoint bytes
}

// greeting is the first frame that the dialling side sends. It holds either a hello or the dialler's reason for rejecting the peer. The
// reason cannot be sent as QUIC's close reason, because QUIC drops that until the handshake is confirmed (RFC 9000, section 10.2.3).
type greeting struct {
	Hello   Hello    `cbor:"1,keyasint,omitzero"`
	Refused *refusal `cbor:"2,keyasint,omitempty"`
}

// checkHello checks that the peer's hello matches its certificate and is compatible with our own.
func checkHello(own, theirs Hello, peer pki.Subject) *Error {
	switch {
	case theirs.Cluster != own.Cluster || theirs.Cluster != peer.Cluster:
		return CodeWrongCluster.Because("the peer belongs to cluster %s, but this is cluster %s", theirs.Cluster, own.Cluster)
	case theirs.ID != peer.ID:
		return CodeIDMismatch.Because("the peer claims to be %q, but its certificate belongs to %q", clip(theirs.ID), peer.ID)
	case theirs.ProtocolMin > theirs.ProtocolMax || len(theirs.Endpoint) > fsm.MaxEndpoint:
		return CodeMalformed.Because("a field of the hello message exceeds its limit")
	case theirs.ProtocolMax < own.ProtocolMin || theirs.ProtocolMin > own.ProtocolMax:
		return CodeProtocol.Because("the peer supports protocol versions %d to %d, and this side %d to %d",
			theirs.ProtocolMin, theirs.ProtocolMax, own.ProtocolMin, own.ProtocolMax)
	case theirs.Generation != own.Generation && theirs.Generation != 0 && own.Generation != 0:
		return CodeGeneration.Because("the peer has recovery generation %d, but this side has %d", theirs.Generation, own.Generation)
	}
	return nil
}
