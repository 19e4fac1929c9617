// Package transport carries all traffic between daemons, agents and hosts over QUIC. An [Endpoint] owns one UDP socket,
// authenticates its peers with mutual TLS, and provides calls and streams in several message families.
package transport

import (
	"fmt"

	"github.com/forgeyard/forgeyard/transport/pki"
)

// Family is a kind of traffic. Every frame carries it, so a stream of one
// family can never carry another's messages.
type Family uint8

// These are the message families. The numbers are part of the protocol, and must never be reused.
const (
	familyHello   Family = 0x48 // used only for the hello messages with which a connection begins
	FamilyRaft    Family = 1    // Raft's messages between nodes
	FamilyControl Family = 2    // other RPCs between nodes
	FamilyDeploy  Family = 3    // deployment calls between nodes
	FamilyAgent   Family = 4    // between an agent and a node
	FamilyHost    Family = 5    // between a host and a node
)

// familyVersion is the framing version that this binary uses for all message families.
const familyVersion = 1

// familyRule holds the name and the frame size limit of a message family.
type familyRule struct {
	name     string
	maxFrame int // the maximum payload in bytes, checked before anything is allocated
}

func (f Family) rule() (familyRule, bool) {
	switch f {
	case familyHello:
		return familyRule{"hello", 4 << 10}, true
	case FamilyRaft:
		// The limit fits 1024 log entries with commands of 8 KiB and their headers. The Raft library sends no more than that at once.
		return familyRule{"raft", 9 << 20}, true
	case FamilyControl:
		return familyRule{"control", 1 << 20}, true
	case FamilyDeploy:
		return familyRule{"deploy", 1 << 20}, true
	case FamilyAgent:
		return familyRule{"agent", 1 << 20}, true
	case FamilyHost:
		// The largest message to a host describes two revisions of a service, with up to 1,000 files each.
		return familyRule{"host", 4 << 20}, true
	}
	return familyRule{}, false
}

func (f Family) String() string {
	if r, ok := f.rule(); ok {
		return r.name
	}
	return fmt.Sprintf("Family(%d)", uint8(f))
}

// MaxFrame returns the largest payload of one frame in bytes, or 0 for an unknown family.
func (f Family) MaxFrame() int {
	r, _ := f.rule()
	return r.maxFrame
}

// open reports whether peers of kinds a and b may exchange messages of family f. Raft, control and deploy messages pass
// only between nodes. Agent messages pass between an agent and a node, and host messages between a host and a node.
func (f Family) open(a, b pki.Kind) bool {
	switch f {
	case FamilyRaft, FamilyControl, FamilyDeploy:
		return a == pki.KindNode && b == pki.KindNode
	case FamilyAgent:
		return a == pki.KindNode && b == pki.KindAgent || a == pki.KindAgent && b == pki.KindNode
	case FamilyHost:
		return a == pki.KindNode && b == pki.KindHost || a == pki.KindHost && b == pki.KindNode
	}
	return false
}
