// Package pgbudget compares the connections that PostgreSQL has for a fleet with those that its daemons may open. init, the fleet
// commands and doctor share it, so that they give the same advice.
package pgbudget

import (
	"fmt"

	"github.com/forgeyard/forgeyard/cluster/config"
)

// Budget compares the PostgreSQL connections that a fleet needs with those available. It assumes that every
// daemon uses its maximum. A dead daemon's sessions stay open for a minute, while the others take over its work.
type Budget struct {
	Available int // Available includes the connections that the daemons hold now.
	Daemons   int
	PerDaemon int
}

// Needed returns the most connections that the daemons may open.
func (b Budget) Needed() int { return b.Daemons * b.PerDaemon }

// Short reports whether the daemons may need more connections than they can get.
func (b Budget) Short() bool { return b.Available < b.Needed() }

// Problem describes the shortage of connections.
func (b Budget) Problem() string {
	who := "the daemon needs"
	if b.Daemons > 1 {
		who = fmt.Sprintf("%d daemons need", b.Daemons)
	}
	return fmt.Sprintf("PostgreSQL has only %d connections for the fleet, and %s up to %d", b.Available, who, b.Needed())
}

// Advice says how to fix the shortage of connections.
func (b Budget) Advice() string {
	raise := fmt.Sprintf("raise max_connections, or the connection limit of the database or of the role, by %d", b.Needed()-b.Available)
	if fits := b.Available / b.Daemons; fits >= config.MinConnections {
		return fmt.Sprintf("set postgres.connections to %d or less, or %s", fits, raise)
	}
	if b.PerDaemon > config.MinConnections {
		least := b.Daemons * config.MinConnections
		return fmt.Sprintf("%s; with postgres.connections set to its minimum of %d, they need %d in all", raise, config.MinConnections, least)
	}
	return raise
}
