// The names of this package's documents, which cluster/model declares so that a client can use them alone.

package actors

import "github.com/forgeyard/forgeyard/cluster/model"

// Types that package model defines and documents.
type (
	ActorInfo = model.ActorInfo
	Scan      = model.ActorScan
	Forest    = model.Forest
	Kind      = model.ActorKind
)

// Constants that package model defines and documents.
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
