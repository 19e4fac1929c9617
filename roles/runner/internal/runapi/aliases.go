// The names of this package's documents, which roles/runner/model declares so that a client can use them alone.

package runapi

import "github.com/forgeyard/forgeyard/roles/runner/model"

// Types that package model defines and documents.
type (
	AgentState           = model.AgentState
	AgentInfo            = model.AgentInfo
	AgentLease           = model.AgentLease
	AgentDocument        = model.AgentDocument
	AgentListDocument    = model.AgentListDocument
	AgentRequest         = model.AgentRequest
	SourceDocument       = model.SourceDocument
	ArtifactListDocument = model.ArtifactListDocument
	RunDocument          = model.RunDocument
	RunListDocument      = model.RunListDocument
	CancelRequest        = model.CancelRequest
)

// Constants that package model defines and documents.
const (
	AgentQuarantined = model.AgentQuarantined
	AgentAway        = model.AgentAway
	AgentClosing     = model.AgentClosing
	AgentDraining    = model.AgentDraining
	AgentReady       = model.AgentReady
	LogOffsetHeader  = model.LogOffsetHeader
	LogAttemptHeader = model.LogAttemptHeader
	LogShortTrailer  = model.LogShortTrailer
)
