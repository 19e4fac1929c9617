// Package record is the deployment's state in PostgreSQL: targets, deployments and receipts.
//
// This file: the names of its types, which package model declares because they are also the API's documents.
package record

import "github.com/forgeyard/forgeyard/roles/deploy/model"

// Types that package model defines and documents.
type (
	State       = model.State
	Phase       = model.Phase
	Code        = model.Code
	NodeOutcome = model.NodeOutcome
	Canary      = model.Canary
	Member      = model.Member
	Target      = model.Target
	Deployment  = model.Deployment
	Step        = model.Step
	Receipt     = model.Receipt
	Action      = model.Action
	RollingStep = model.RollingStep
)

// Constants that package model defines and documents.
const (
	Built               = model.Built
	Deploying           = model.Deploying
	Rolling             = model.Rolling
	Live                = model.Live
	Reverted            = model.Reverted
	Failed              = model.Failed
	Superseded          = model.Superseded
	NeedsRolling        = model.NeedsRolling
	Refused             = model.Refused
	PhasePrepare        = model.PhasePrepare
	PhaseCanary         = model.PhaseCanary
	PhaseApply          = model.PhaseApply
	PhaseVerify         = model.PhaseVerify
	PhaseCommit         = model.PhaseCommit
	PhaseFinalize       = model.PhaseFinalize
	PhaseRollback       = model.PhaseRollback
	PhaseDone           = model.PhaseDone
	CodePrecondition    = model.CodePrecondition
	CodeStage           = model.CodeStage
	CodeStructural      = model.CodeStructural
	CodePrepare         = model.CodePrepare
	CodeCanary          = model.CodeCanary
	CodeApply           = model.CodeApply
	CodeVerify          = model.CodeVerify
	CodeCommit          = model.CodeCommit
	CodeMembership      = model.CodeMembership
	CodeTimeout         = model.CodeTimeout
	CodeDecision        = model.CodeDecision
	CodeAborted         = model.CodeAborted
	CodeCoordinatorLost = model.CodeCoordinatorLost
	CodeExpired         = model.CodeExpired
	Committed           = model.Committed
	Restored            = model.Restored
	Untouched           = model.Untouched
	Unverified          = model.Unverified
	Restarted           = model.Restarted
	Unreachable         = model.Unreachable
	CanaryPassed        = model.CanaryPassed
	CanaryFailed        = model.CanaryFailed
	CanaryNotRun        = model.CanaryNotRun
	CanaryUnknown       = model.CanaryUnknown
	Stage               = model.Stage
	Drain               = model.Drain
	Replace             = model.Replace
	Verify              = model.Verify
	Restore             = model.Restore
	VerifyRestore       = model.VerifyRestore
	Undrain             = model.Undrain
	Done                = model.Done
	Replaced            = model.Replaced
	Unchanged           = model.Unchanged
	Removed             = model.Removed
)
