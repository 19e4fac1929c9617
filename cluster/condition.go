// This file defines a node's measured condition: its disk, its timers, and which daemon is too slow to work.

package cluster

import (
	"time"

	"github.com/forgeyard/forgeyard/fsm"
)

// Condition is the part of a view that is measured and not committed. The zero value means that all is well.
type Condition struct {
	// Grace extends ConfirmationBound and OwnerSilence, for example while the disk is slow or the fleet has lengthened
	// its timers.
	Grace time.Duration
	// Patience is the reason why the fleet waits longer than configured for a silent leader, or empty if it does not.
	Patience string
	// DiskFault is the reason why this node's disk could not store a Raft vote now, or empty if it could.
	DiskFault string
	// Sick is the one daemon whose disk, database connection or network is much worse than the others', and Sickness
	// describes the measurement that shows it. A sick daemon keeps its vote, but gives up leadership and roles. No
	// daemon is sick unless another one can do its work.
	Sick     fsm.NodeID
	Sickness string
}

// ConfirmationBound returns the maximum age of the view's last confirmation, including Grace.
func (c Condition) ConfirmationBound() time.Duration { return ConfirmationBound + c.Grace }

// SicknessOf returns Sickness if node is the sick daemon, and "" otherwise.
func (c Condition) SicknessOf(node fsm.NodeID) string {
	if node != c.Sick {
		return ""
	}
	return c.Sickness
}

// Sickness returns the reason why clients, agents and hosts should prefer another daemon to this one, or "" if this
// daemon is not sick.
func (s *Service) Sickness() string { return s.backend.View().Condition.SicknessOf(s.self.Node) }
