// This file defines the interfaces through which roles and the actor system use the Service.

package cluster

import (
	"context"

	"github.com/forgeyard/forgeyard/fsm"
)

// Tree identifies the role instance that should run on this node. A role instance is the tree of actors and loops that
// runs a role under one epoch. If Epoch is 0, no instance should run.
type Tree struct {
	Role  fsm.Role
	Epoch fsm.Epoch
}

// TreeEvent is a lifecycle event that a role instance reports to the Service.
type TreeEvent uint8

// These are the lifecycle events of a role instance.
const (
	// TreeFenced means that the database has accepted the instance's epoch as the only one that may write, so
	// reconciliation may begin.
	TreeFenced TreeEvent = 1
	// TreeActive means that reconciliation has succeeded, so the role's loops may run.
	TreeActive TreeEvent = 2
	// TreeFailed means that the role instance cannot become active or has restarted too often, so the daemon must give up the role.
	TreeFailed TreeEvent = 3
	// TreeEnded means that the instance's actors have terminated and all of its loops have returned.
	TreeEnded TreeEvent = 4
)

// Coordination is the part of the Service that roles and other services use.
type Coordination interface {
	// AcquireRole returns the guard for a role that the committed view already assigns to this process. It never
	// proposes an assignment. If the role is not assigned here, it returns ErrNotOwner, of kind NotLeader.
	AcquireRole(ctx context.Context, role fsm.Role) (RoleGuard, error)
	// CurrentView returns the cached committed view.
	CurrentView(ctx context.Context) (View, error)
}

// Trees is the part of the Service that the actor system uses to start and stop role instances.
type Trees interface {
	Coordination
	// Desired returns the role instance that should be running now. Once Desired has returned an epoch, the caller must eventually
	// report TreeEnded for it, even if it never starts the instance. Epochs that Desired never returned need no such report.
	Desired(role fsm.Role) Tree
	// Changes returns a channel that receives a value when the result of Desired has changed for some role, and a
	// function that unsubscribes. Notifications are coalesced and may be lost.
	Changes() (hint <-chan struct{}, stop func())
	// Report records a lifecycle event of the role instance with the given role and epoch. It ignores the
	// event unless that is the current instance. The code and reason are used only if ev is TreeFailed.
	Report(role fsm.Role, epoch fsm.Epoch, ev TreeEvent, code, reason string)
}
