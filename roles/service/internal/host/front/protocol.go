// Package front runs the proxy as a child of the keeper, so that the process which parses public traffic is not root
// and has no secret of a service. The keeper owns the listening sockets, so a proxy can be replaced without a gap.
//
// This file: what the two say to each other. After an upgrade the keeper is newer than a proxy that still drains, so
// fields may be added and never changed.
package front

import "github.com/forgeyard/forgeyard/roles/service/internal/host/proxy"

// The proxy's own file descriptors.
const (
	ordersFD = 3 // a pipe with lines of order; its end stops the proxy
	// eventsFD is a packet socket, so that a keeper which replaces itself never leaves half a message behind. It carries
	// events to the keeper, and listeners to the proxy.
	eventsFD = 4
)

// maxEvent is the size limit of an event. It is far above the size of 1024 environments' addresses, and above that of one
// proxy.Record.
const maxEvent = 128 << 10

// settings is the proxy's only argument.
type settings struct {
	Files      string `json:"files"`
	SecurePort int    `json:"secure_port"`
	User       int    `json:"user,omitempty"` // 0: it stays the keeper's
}

// order is a message from the keeper. One without a Table only asks for an event.
type order struct {
	Seq    int64           `json:"seq"`
	Table  proxy.Table     `json:"table,omitempty"`
	Host   proxy.HostState `json:"host,omitzero"`    // it counts only together with a Table
	Ports  []port          `json:"ports,omitempty"`  // the listener of each new one follows, in this order
	Retire bool            `json:"retire,omitempty"` // close all ports, and end after the last request
}

type port struct {
	ID   int64          `json:"id"`
	Name proxy.PortName `json:"door"`
}

// event is the answer to an order, or a Usage.
type event struct {
	Seq   int64        `json:"seq,omitempty"`
	Busy  []string     `json:"busy,omitempty"`
	Usage *proxy.Usage `json:"usage,omitempty"`
}
