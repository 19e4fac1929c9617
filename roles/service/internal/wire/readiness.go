// This file defines what hosts learn about each other in order to decide which of them a balancer should use.

package wire

import (
	"net/netip"
	"time"
)

// CopyState is the state of an environment on one host. It applies to environments that should be running, and
// that have a domain or are the target of a route.
type CopyState string

// These are the values of CopyState. A reader treats a state that it does not know like CopyBroken.
const (
	CopyServing  CopyState = "serving"
	CopyOutdated CopyState = "outdated" // the host serves requests, but from an instance that is no longer live
	CopyBroken   CopyState = "broken"
	CopyStarting CopyState = "starting" // the keeper started recently, and the service has not been healthy yet
)

// Readiness is what a host tells the others about itself.
type Readiness struct {
	Copies map[string]CopyState `json:"copies,omitempty"` // the state of each service on this host, keyed by environment
	// Unready says that the host answers 503 because it is starting or stopping.
	Unready bool `json:"unready,omitempty"`
	// Stopping reports that the host has begun a planned shutdown, and must get no new work.
	Stopping bool `json:"stopping,omitempty"`
	// Claim is non-empty while the host intends to take itself out of the load balancer. It is a random id that is new for each such attempt.
	Claim string `json:"claim,omitempty"`
	// Unreached lists the ports to which the host cannot pass visitors. Only doctor reads it.
	Unreached []HostPort `json:"unreached,omitempty"`
}

// HostPort is the HTTP or HTTPS port of another host.
type HostPort struct {
	Host    string         `json:"host"`
	Address netip.AddrPort `json:"address"`
}

// NeedsPeers reports whether the host's answer to a load balancer's check can depend on the state of the other hosts.
func (r Readiness) NeedsPeers() bool {
	for _, state := range r.Copies {
		if state != CopyServing {
			return true
		}
	}
	return false
}

// Peers is a consistent snapshot, from the database, of the readiness that the hosts have reported.
type Peers struct {
	// Claim is the receiving host's own Readiness.Claim, which announces that it intends to leave the load
	// balancer. It is read back from the database, so the host can tell that its announcement has been stored.
	Claim string `json:"claim,omitempty"`
	// Others lists the hosts that share an environment with the receiving one.
	Others []Peer `json:"others,omitempty"`
}

// Peer is the latest readiness report of another host.
type Peer struct {
	Readiness
	// Absent is true if the other host's report is out of date. Only the report's list of environments may then be used.
	Absent bool `json:"absent,omitempty"`
}

const (
	// PeersEvery is how often a daemon resends an unchanged Peers message.
	PeersEvery = 2 * time.Second
	// PeersTTL is how long a host relies on Peers. It is longer than the host needs to reconnect to another daemon.
	PeersTTL = 10 * time.Second
)
