// This file defines MaintenanceGuard, a value that code must hold in order to perform any irreversible operation on the cluster.

package cluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// ErrNotInMaintenance means that the cluster is not in the state that a destructive operation requires.
var ErrNotInMaintenance = &Error{Kind: MembershipConflict, Code: "FY-MAINT-001", Message: "the cluster is not in the state that this operation requires",
	Hint: "drain the member, set the maintenance state, or begin the exclusive operation first"}

// Destructive is an operation that cannot be undone.
type Destructive uint8

// These are the destructive operations. Each is permitted only in a certain state:
//
//	operation       permitted while
//	RemoveVoter     the cluster is in FullMaintenance, or the member is Leaving (drained)
//	MigrateCluster  this process holds the ClusterMigration scope
//	RotateTrust     this process holds the TrustRootRotation scope
const (
	RemoveVoter    Destructive = 1
	MigrateCluster Destructive = 2
	RotateTrust    Destructive = 3
)

func (d Destructive) String() string {
	switch d {
	case RemoveVoter:
		return "RemoveVoter"
	case MigrateCluster:
		return "MigrateCluster"
	case RotateTrust:
		return "RotateTrust"
	}
	return fmt.Sprintf("Destructive(%d)", uint8(d))
}

// MaintenanceGuard proves that a destructive operation was permitted. Its Check method reports whether it still is.
// Only this package can create one, and the zero guard fails the check.
type MaintenanceGuard struct {
	service *Service
	act     Destructive
	node    fsm.NodeID // the voter to remove; set only for RemoveVoter
	basis   fsm.Epoch
}

// MaintenanceGuard returns the guard that authorizes the destructive operation act. If act is RemoveVoter, node is the member to remove. Otherwise
// node is zero. It returns ErrNotInMaintenance if the committed view does not permit the operation, and ErrUnconfirmed if the view may be stale.
func (s *Service) MaintenanceGuard(act Destructive, node fsm.NodeID) (MaintenanceGuard, error) {
	basis, err := s.permits(act, node)
	if err != nil {
		return MaintenanceGuard{}, err
	}
	return MaintenanceGuard{service: s, act: act, node: node, basis: basis}, nil
}

// AwaitMaintenanceGuard is like [Service.MaintenanceGuard], for code that has a Backend but no Service. If the view is
// too old to decide, it waits for a confirmation until ctx is done.
func AwaitMaintenanceGuard(ctx context.Context, b Backend, now func() time.Time, act Destructive, node fsm.NodeID) (MaintenanceGuard, error) {
	s := &Service{backend: b, self: b.Self(), now: now}
	for {
		g, err := s.MaintenanceGuard(act, node)
		if !errors.Is(err, ErrUnconfirmed) || backoff.Sleep(ctx, unconfirmedPoll) != nil {
			return g, err
		}
	}
}

// Act returns the permitted operation, or 0 for the zero guard.
func (g MaintenanceGuard) Act() Destructive { return g.act }

// Node returns the member to remove if the operation is RemoveVoter, and zero otherwise.
func (g MaintenanceGuard) Node() fsm.NodeID { return g.node }

// Epoch returns the epoch of the cluster maintenance or exclusive operation that authorized this
// guard. It returns 0 for a guard that only permits removing a Leaving member.
func (g MaintenanceGuard) Epoch() fsm.Epoch { return g.basis }

// Check returns nil if the cluster's maintenance state has not changed since the guard was issued.
// After any change it returns ErrFenced, even if the change was later undone.
func (g MaintenanceGuard) Check() error {
	if g.service == nil {
		return ErrFenced.Because("an uninitialized role guard permits nothing")
	}
	basis, err := g.service.permits(g.act, g.node)
	switch {
	case KindOf(err) == MembershipConflict, err == nil && basis != g.basis:
		return ErrFenced.Wrap(err, "%s was permitted under epoch %d, which is no longer current", g.act, g.basis)
	case err != nil:
		return err
	}
	return nil
}

// permits checks that the view permits an operation, and returns the epoch that the permission depends on.
func (s *Service) permits(act Destructive, node fsm.NodeID) (fsm.Epoch, error) {
	v, now := s.backend.View(), s.now()
	if v.Stale(now) {
		return 0, ErrUnconfirmed.Because("%s: %s", act, v.Freshness(now))
	}
	switch act {
	case RemoveVoter:
		m, known := v.Member(node)
		switch {
		case !known:
			return 0, ErrNotInMaintenance.Because("node %s is not a member of the cluster", node)
		case v.Maintenance == fsm.FullMaintenance:
			return v.MaintenanceEpoch, nil
		case m.State == fsm.Leaving:
			return 0, nil
		}
		return 0, ErrNotInMaintenance.Because("node %s is %s and the cluster is in %s; a voter can be removed only when Leaving, or under FullMaintenance",
			m.Node, m.State, v.Maintenance)
	case MigrateCluster:
		return s.holds(v, act, fsm.ClusterMigration)
	case RotateTrust:
		return s.holds(v, act, fsm.TrustRootRotation)
	}
	return 0, ErrNotInMaintenance.Because("%s is not a destructive operation", act)
}

// holds returns the epoch under which this process holds the exclusive scope, or an error if it does not hold it.
func (s *Service) holds(v View, act Destructive, scope fsm.Scope) (fsm.Epoch, error) {
	x, held := v.Held(scope)
	if !held || v.Abandoned(x) || x.Owner != s.self.Node || x.Incarnation != s.self.Incarnation {
		return 0, ErrNotInMaintenance.Because("%s needs the cluster-wide lock %s, which this process does not hold", act, scope)
	}
	return x.Epoch, nil
}
