// Package wire defines the protocol between an agent and a daemon. Start at [Message]
// for leases and heartbeats, and at [Transfer] for sources, artifacts and logs.
package wire
