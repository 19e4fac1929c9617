// This file aliases the types of this package's API responses. They are declared in cluster/model, so that a client
// need not import the actor system.

package actors

import "github.com/forgeyard/forgeyard/cluster/model"

// These types are defined and documented in package model.
type (
	ActorInfo = model.ActorInfo
	Scan      = model.ActorScan
	Forest    = model.Forest
	Kind      = model.ActorKind
)

// These constants are defined and documented in package model.
const (
	KindRoot             = model.KindRoot
	KindCoordination     = model.KindCoordination
	KindWatcher          = model.KindWatcher
	KindLeaderSupervisor = model.KindLeaderSupervisor
	KindLeader           = model.KindLeader
	// Deprecated: use [model.KindReconciler].
	KindReconciler     = model.KindReconciler
	KindRoleSupervisor = model.KindRoleSupervisor
	KindRole           = model.KindRole
	KindLoop           = model.KindLoop
	KindService        = model.KindService
	KindWorker         = model.KindWorker
)
