// What a node's measurements say about its disk, its timers and the other daemons.

package cluster

import (
	"time"

	"github.com/forgeyard/forgeyard/fsm"
)

// Condition is the part of a view that is measured and not committed. The zero value means that all is well.
type Condition struct {
	// Grace extends ConfirmationBound and OwnerSilence, for example while the disk is slow or the fleet is patient.
	Grace time.Duration
	// Patience says why the fleet waits longer than configured for a silent leader; empty if it does not.
	Patience string
	// DiskFault says why this node could not store a vote now; empty if it could.
	DiskFault string
	// Sick is the one daemon that is much slower than the others, and Sickness is its measurement. A sick daemon
	// keeps its vote, but gives up leadership and roles. No daemon is sick unless another one can do the work.
	Sick     fsm.NodeID
	Sickness string
}

// ConfirmationBound is how old the confirmation of the view may be under this condition.
func (c Condition) ConfirmationBound() time.Duration { return ConfirmationBound + c.Grace }

// SicknessOf returns the measurement of a node if that node is the sick one, and otherwise "".
func (c Condition) SicknessOf(node fsm.NodeID) string {
	if node != c.Sick {
		return ""
	}
	return c.Sickness
}

// Sickness says why clients, agents and hosts should prefer another daemon to this one; empty if they need not.
func (s *Service) Sickness() string { return s.backend.View().Condition.SicknessOf(s.self.Node) }
