// This file defines the codes with which a connection, stream or call is closed. They are sent as QUIC application
// error codes, so both sides learn the reason.

package transport

import (
	"fmt"

	"github.com/forgeyard/forgeyard/transport/pki"
)

// Code is the reason for a failure or for closing a connection. The numbers are part of the protocol, and must never be
// reused.
type Code uint32

// CodeOK and CodeShutdown are normal closes, and CodeNetwork, CodeTimeout and CodeUnknownPeer are local failures. Every
// other code is a refusal by one of the two sides.
const (
	CodeOK          Code = 0
	CodeShutdown    Code = 0x01 // the peer's process is stopping
	CodeNetwork     Code = 0x02 // the connection broke or could not be made
	CodeTimeout     Code = 0x03 // the caller's context expired or was cancelled
	CodeUnknownPeer Code = 0x04 // no address is known for the node

	CodeNoCertificate Code = 0x10
	CodeAuthority     Code = 0x11
	CodeExpired       Code = 0x12
	CodeWrongCluster  Code = 0x13
	CodeWrongKind     Code = 0x14
	CodeIDMismatch    Code = 0x15
	CodeBadName       Code = 0x16 // the certificate does not have exactly one URI SAN
	CodeWrongPurpose  Code = 0x17
	CodeRevoked       Code = 0x18

	CodeGeneration Code = 0x20
	CodeProtocol   Code = 0x21
	CodeNotMember  Code = 0x22
	CodeRemoved    Code = 0x23
	CodeRefused    Code = 0x24 // the admission policy refused; the message says why
	CodeStarting   Code = 0x25 // the peer is starting, and cannot serve this yet
	CodeDuplicate  Code = 0x26 // an earlier process with the same node id is still running

	CodeBusy          Code = 0x30 // a limit on connections was reached
	CodeMalformed     Code = 0x31
	CodeTooLarge      Code = 0x32
	CodeUnknownFamily Code = 0x33
	CodeVersion       Code = 0x34
	CodeWrongFamily   Code = 0x35
	CodeNoHandler     Code = 0x36
)

// codeFact describes a Code: its FY- error code, its message and hint, and the kind of coordination error that it
// becomes.
type codeFact struct {
	fy, text, hint string
	kind           uint8
	final          bool // whether the error is permanent, so that a retry cannot succeed
}

// These are the values of cluster.Kind that the transport produces. They are repeated here because this package must
// not import cluster.
const (
	kindMembershipConflict  = 4
	kindJoinRejected        = 5
	kindIncompatibleVersion = 6
	kindTransportFailure    = 8
	kindInternal            = 9
)

func (c Code) fact() codeFact {
	const tf = kindTransportFailure
	cert := func(e *pki.Error) codeFact { return codeFact{e.Code, e.Message, e.Hint, kindJoinRejected, true} }
	switch c {
	case CodeOK, CodeShutdown:
		return codeFact{"FY-NET-001", "the peer closed the connection", "", tf, false}
	case CodeNetwork:
		return codeFact{"FY-NET-002", "the connection failed", "check that the peer runs and that its UDP port is reachable", tf, false}
	case CodeTimeout:
		return codeFact{"FY-NET-003", "no answer in time", "check that the peer runs and that its UDP port is reachable", tf, false}
	case CodeUnknownPeer:
		return codeFact{"FY-NET-004", "no address is known for this node", "", tf, false}
	case CodeNoCertificate:
		return cert(pki.ErrMissing)
	case CodeAuthority:
		return cert(pki.ErrAuthority)
	case CodeExpired:
		return cert(pki.ErrExpired)
	case CodeWrongCluster:
		return cert(pki.ErrCluster)
	case CodeWrongKind:
		return cert(pki.ErrKind)
	case CodeIDMismatch:
		return cert(pki.ErrID)
	case CodeBadName:
		return cert(pki.ErrSAN)
	case CodeWrongPurpose:
		return cert(pki.ErrPurpose)
	case CodeRevoked:
		return cert(pki.ErrRevoked)
	case CodeGeneration:
		return codeFact{
			"FY-NET-010", "the peer has a different disaster recovery generation",
			"on the side with the older generation run forgeyard node reset, and join again", kindMembershipConflict, true,
		}
	case CodeProtocol:
		return codeFact{"FY-NET-011", "the two builds speak no common protocol version", "upgrade the older build", kindIncompatibleVersion, true}
	case CodeNotMember:
		return codeFact{"FY-NET-012", "this node is not a member of the cluster", "join it: forgeyard cluster add", kindJoinRejected, true}
	case CodeRemoved:
		return codeFact{
			"FY-NET-013", "this node was removed from the cluster", "a removed id never returns; issue a new one: forgeyard pki issue", kindJoinRejected, true,
		}
	case CodeRefused:
		return codeFact{"FY-NET-014", "the peer refused", "", kindJoinRejected, true}
	case CodeStarting:
		return codeFact{"FY-NET-015", "the node is starting", "the request is retried automatically; if this persists, see that node's log", tf, false}
	case CodeDuplicate:
		return codeFact{
			"FY-NET-016", "another process already runs under this node id",
			"stop the copy; a new node needs its own certificate: forgeyard pki issue node NAME", tf, false,
		}
	case CodeBusy:
		return codeFact{"FY-NET-020", "the peer has no room for another connection", "", tf, false}
	case CodeMalformed:
		return codeFact{"FY-NET-021", "a malformed message", "", kindIncompatibleVersion, true}
	case CodeTooLarge:
		return codeFact{"FY-NET-022", "a message exceeds the size limit for its kind of traffic", "", kindIncompatibleVersion, true}
	case CodeUnknownFamily:
		return codeFact{"FY-NET-023", "the message belongs to an unknown kind of traffic", "upgrade the older build", kindIncompatibleVersion, true}
	case CodeVersion:
		return codeFact{"FY-NET-024", "the message has an unknown protocol version", "upgrade the older build", kindIncompatibleVersion, true}
	case CodeWrongFamily:
		return codeFact{"FY-NET-025", "this kind of traffic is not allowed between these two peers", "", kindIncompatibleVersion, true}
	case CodeNoHandler:
		return codeFact{"FY-NET-026", "the peer does not support this request", "upgrade the older build", kindIncompatibleVersion, true}
	}
	return codeFact{"FY-NET-027", fmt.Sprintf("unknown reason %#x", uint32(c)), "upgrade the older build", kindIncompatibleVersion, true}
}

// closes reports whether the whole connection is closed when Config.Admit refuses a request with this code.
func (c Code) closes() bool { return c == CodeRemoved }

// certCode returns the Code for a verification error from package pki.
func certCode(e *pki.Error) Code {
	for _, c := range []Code{
		CodeNoCertificate, CodeAuthority, CodeExpired, CodeWrongCluster, CodeWrongKind, CodeIDMismatch, CodeBadName, CodeWrongPurpose, CodeRevoked,
	} {
		if c.fact().fy == e.Code {
			return c
		}
	}
	return CodeRefused
}
