// This file defines a node's health measurements: the state of its disk and timers, and which daemon, if any, is too slow.

package cluster

import (
	"time"

	"github.com/forgeyard/forgeyard/fsm"
)

// Condition describes the measured health of this node and its peers. Unlike the rest of a View, it is not committed
// through Raft. The zero value means that all is well.
type Condition struct {
	// Grace is extra time that is added to the timeouts ConfirmationBound and OwnerSilence, for example
	// while the disk is slow or the election timeouts are lengthened.
	Grace time.Duration
	// Patience explains why the election timeouts are currently longer than configured. It is empty if they are not.
	Patience string
	// DiskFault is the reason why this node's disk could not store a Raft vote now, or empty if it could.
	DiskFault string
	// Sick is the one daemon whose disk, database connection or network is much worse than the others', and Sickness
	// describes the measurement that shows it. A sick daemon keeps its vote, but gives up leadership and roles. A
	// daemon is declared sick only if another one can take over its work.
	Sick     fsm.NodeID
	Sickness string
}

// ConfirmationBound returns how long a view remains usable after a quorum last confirmed it. The result includes c.Grace.
func (c Condition) ConfirmationBound() time.Duration { return ConfirmationBound + c.Grace }

// SicknessOf returns the measurement that shows why node is too slow to lead or own roles, or "" if it is not.
func (c Condition) SicknessOf(node fsm.NodeID) string {
	if node != c.Sick {
		return ""
	}
	return c.Sickness
}

// Sickness returns the reason why clients, agents and hosts should prefer another daemon to this one, or "" if this
// daemon is not sick.
func (s *Service) Sickness() string { return s.backend.View().Condition.SicknessOf(s.self.Node) }
