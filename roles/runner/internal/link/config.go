// This file defines a link's settings and dependencies.

package link

import (
	"log/slog"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/redial"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
)

// Config holds a link's settings.
type Config struct {
	Endpoints []string
	Resolve   redial.Resolver // nil means the system's resolver
	Dialer    wire.Dialer
	Hello     wire.Hello // the agent's first message; the link fills in its fields Protocol and Known
	Timing    wire.Timing
	Logger    *slog.Logger
}

// Leases is the agent's record of its leases. An error from a method closes the connection.
type Leases interface {
	// Known lists the IDs of all leases that the agent tracks, in any phase.
	Known() []string
	// Heartbeat returns the next heartbeat, without its number.
	Heartbeat() wire.Beat
	// Reports returns the messages for the daemon that have not been sent yet. If the parameter repeat is
	// true, it also returns those that were sent but not answered.
	Reports(repeat bool) []wire.Message

	// Answer returns the agent's reply to a job offer. It never starts the job.
	Answer(wire.Offer) (wire.Message, error)
	// Start starts the job of a lease that the agent has accepted. ttl is the lease's lifetime, counted from when it was accepted.
	Start(s wire.Start, ttl time.Duration) error
	// Settle forgets a lease once a daemon has accepted or refused the job's result.
	Settle(wire.Completed) error
	// Cancel stops a lease's job at a client's request.
	Cancel(lease string)
	// Extend postpones the deadline at which the jobs of running leases are killed.
	Extend(leases []string, deadline time.Time)
	// Drop stops the jobs of leases that the agent no longer owns.
	Drop(leases []string)
	// SetDraining sets whether the daemon wants new offers to be refused.
	SetDraining(on bool)
	// Disconnected forgets the leases that were accepted but not started, because their Start message can
	// no longer arrive. They will be offered again.
	Disconnected()
}
