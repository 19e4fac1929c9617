// This file aliases the package's API types. They are declared in roles/scheduler/model, so that a client can import
// them without the scheduler.

package scheduler

import "github.com/forgeyard/forgeyard/roles/scheduler/model"

// These types are defined and documented in package model.
type (
	WhyDocument    = model.WhyDocument
	QueuesDocument = model.QueuesDocument
	Survey         = model.Survey
	Rest           = model.Rest
	QueueDepth     = model.QueueDepth
	LabelDepth     = model.LabelDepth
	RoleState      = model.RoleState
	ReasonCode     = model.ReasonCode
	Reason         = model.Reason
	NeedState      = model.NeedState
	AgentFit       = model.AgentFit
	JobWhy         = model.JobWhy
)

// These constants are defined and documented in package model.
const (
	WaitsForScheduler = model.WaitsForScheduler
	WaitsForCancel    = model.WaitsForCancel
	WaitsForNeeds     = model.WaitsForNeeds
	WaitsForBackoff   = model.WaitsForBackoff
	WaitsForLabels    = model.WaitsForLabels
	WaitsForCapacity  = model.WaitsForCapacity
	WaitsForTurn      = model.WaitsForTurn
	WaitsForGroup     = model.WaitsForGroup
	WaitsForAgent     = model.WaitsForAgent
)
