// This file re-exports the public names of package wire, the protocol between agents and daemons.

package runner

import (
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
)

// Types that package wire defines and documents.
type (
	Answer    = wire.Answer
	Beat      = wire.Beat
	Complete  = wire.Complete
	Completed = wire.Completed
	Dialer    = wire.Dialer
	Hello     = wire.Hello
	Link      = wire.Link
	Message   = wire.Message
	Offer     = wire.Offer
	QUIC      = wire.QUIC
	Start     = wire.Start
	Timing    = wire.Timing
	Uplink    = wire.Uplink
	Welcome   = wire.Welcome
)

// These are aliases for constants of package wire, which documents them.
const (
	Accepted        = wire.Accepted
	ProtocolVersion = wire.ProtocolVersion
)
