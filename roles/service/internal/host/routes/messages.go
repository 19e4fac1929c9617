// This file defines the messages between a keeper and its proxy.

package routes

import (
	"net/netip"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

// The proxy inherits these file descriptors.
const (
	// OrdersFD is a pipe that carries one Order on each line. The proxy exits when it is closed.
	OrdersFD = 3
	// EventsFD is the socket on which the proxy sends events to the keeper, and receives listening sockets from
	// it. It preserves message boundaries, so an upgraded keeper never starts reading in the middle of a message.
	EventsFD = 4
)

// MaxEvent is the size limit of an Event. It leaves ample room for the backend addresses of 1024 environments, and for one Record.
const MaxEvent = 128 << 10

// ExitGrace is how long the proxy may keep sending responses after the keeper has closed its pipe.
const ExitGrace = time.Second

// Settings is the configuration that the proxy process receives as its only argument.
type Settings struct {
	Files      string `json:"files"` // the folder that contains all static files
	SecurePort int    `json:"secure_port"`
	User       int    `json:"user,omitempty"` // if it is 0, the proxy runs as the keeper's user
}

// Order is a message from the keeper. The proxy acknowledges each one.
type Order struct {
	Seq   int64     `json:"seq"`
	Table Table     `json:"table,omitzero"` // empty, and not nil, on a host that only passes visitors on
	Host  HostState `json:"host,omitzero"`
	// Ports lists the ports to serve. After this message, the keeper passes the listening socket of each new port, in the same order.
	Ports  []Port `json:"ports,omitempty"`
	Retire bool   `json:"retire,omitempty"`
}

// OrderKind says what an Order asks the proxy to do.
type OrderKind int

const (
	// OrderFlush changes nothing. The proxy sends its pending Usage before the acknowledgement.
	OrderFlush OrderKind = iota
	// OrderServe tells the proxy to apply the order's Table and Host fields, and to listen on the ports in Ports and no others.
	OrderServe
	// OrderRetire makes the proxy apply the Order's Table and Host, stop listening on all ports, and exit once its open requests have finished.
	OrderRetire
)

// Kind returns what o asks the proxy to do: retire, serve a routing table, or flush.
func (o Order) Kind() OrderKind {
	switch {
	case o.Retire:
		return OrderRetire
	case o.Table != nil:
		return OrderServe
	}
	return OrderFlush
}

// Port is a public port that the keeper has opened.
type Port struct {
	ID   int64    `json:"id"`
	Name PortName `json:"door"`
}

// Event is a message from the proxy. Exactly one of its fields is set.
type Event struct {
	*Ack
	Usage *Usage `json:"usage,omitempty"`
}

// Ack is the proxy's confirmation that it has applied a message from the keeper.
type Ack struct {
	Seq int64 `json:"seq,omitempty"`
	// Busy lists the addresses of the backends that have open requests, or connections that are about to be closed.
	Busy []string `json:"busy,omitempty"`
}

// Usage is the proxy's report of the traffic since its previous report. The keeper adds the counts to its totals.
type Usage struct {
	// Environment names the environment that the counts belong to. It is empty in a message that carries only Visits.
	Environment string       `json:"environment"`
	Traffic     wire.Traffic `json:"traffic"`
	Outcomes
	// Refused counts the clients of Route.PrivatePort that the access rule has refused.
	Refused Refusals `json:"refused,omitzero"`
	Record  Record   `json:"record,omitzero"`
	Visits  Visits   `json:"visits,omitzero"`
}

// Outcomes counts the requests that were forwarded to one process.
type Outcomes struct {
	Backend  string `json:"backend,omitempty"` // the address of the process
	Answered int64  `json:"answered,omitempty"`
	Failed   int64  `json:"failed,omitempty"`
	Suspects int64  `json:"suspects,omitempty"` // the change in the number of open requests that may be hanging
}

// Visits counts the requests to the shared HTTP and HTTPS ports of domains.
type Visits struct {
	// Checks counts the requests for model.ReadyPath.
	Checks int64 `json:"checks,omitempty"`
	// Requests counts the requests that arrive while the host is stopping, excluding readiness checks.
	Requests int64 `json:"requests,omitempty"`
	// RefusedHeaders counts the connections to any port whose PROXY header was refused.
	RefusedHeaders Refusals `json:"refused_headers,omitzero"`
}

// Add adds the given counts to v.
func (v *Visits) Add(more Visits) {
	v.Checks += more.Checks
	v.Requests += more.Requests
	v.RefusedHeaders.Add(more.RefusedHeaders)
}

// Refusals counts refused connections or requests.
type Refusals struct {
	Count int64      `json:"count"`
	Peer  netip.Addr `json:"peer"` // the address of the most recently refused peer
}

// Add adds a more recent count of refusals to r, and keeps the most recent peer.
func (r *Refusals) Add(later Refusals) {
	if later.Count > 0 {
		r.Count, r.Peer = r.Count+later.Count, later.Peer
	}
}
