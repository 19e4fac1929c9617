// This file re-exports the public names of package runapi, the HTTP API of runs and agents.

package runner

import (
	"context"

	"github.com/forgeyard/forgeyard/roles/runner/internal/runapi"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

// These are aliases for types of the packages runapi and model, which document them.
type (
	API                  = runapi.API
	APIConfig            = runapi.APIConfig
	Admit                = runapi.Admit
	AgentDocument        = model.AgentDocument
	AgentInfo            = model.AgentInfo
	AgentLease           = model.AgentLease
	AgentListDocument    = model.AgentListDocument
	AgentRequest         = model.AgentRequest
	AgentState           = model.AgentState
	ArtifactListDocument = model.ArtifactListDocument
	CancelRequest        = model.CancelRequest
	Filter               = runapi.Filter
	QueueLimits          = runapi.QueueLimits
	RunDocument          = model.RunDocument
	RunListDocument      = model.RunListDocument
	SourceDocument       = model.SourceDocument
	SourceStore          = runapi.SourceStore
)

// Constants that package runapi defines and documents.
const (
	AgentAway = model.AgentAway
	// Deprecated: use [model.AgentClosing].
	AgentClosing      = model.AgentClosing
	AgentDraining     = model.AgentDraining
	AgentQuarantined  = model.AgentQuarantined
	AgentReady        = model.AgentReady
	AgentSilence      = runapi.AgentSilence
	DefaultList       = runapi.DefaultList
	IdempotencyHeader = runapi.IdempotencyHeader
	LogAttemptHeader  = model.LogAttemptHeader
	LogOffsetHeader   = model.LogOffsetHeader
	LogShortTrailer   = model.LogShortTrailer
	MaxList           = runapi.MaxList
	MaxSource         = runapi.MaxSource
	MaxTails          = runapi.MaxTails
)

// These errors are defined and documented in package runapi.
var (
	ErrKeyReused       = runapi.ErrKeyReused
	ErrNoArtifactStore = runapi.ErrNoArtifactStore
	ErrQueueFull       = runapi.ErrQueueFull
	ErrSourceMissing   = runapi.ErrSourceMissing
	ErrSpec            = runapi.ErrSpec
)

// Agents forwards to [runapi.Agents].
func Agents(ctx context.Context, db Database) ([]AgentInfo, error) { return runapi.Agents(ctx, db) }

// CancelRun forwards to [runapi.CancelRun].
func CancelRun(ctx context.Context, db Database, run string, job string, reason string) (marked int, err error) {
	return runapi.CancelRun(ctx, db, run, job, reason)
}

// Get forwards to [runapi.Get].
func Get(ctx context.Context, db Database, id string) (Run, error) { return runapi.Get(ctx, db, id) }

// List forwards to [runapi.List].
func List(ctx context.Context, db Database, f Filter) (runs []Run, next string, err error) {
	return runapi.List(ctx, db, f)
}

// NewAPI forwards to [runapi.NewAPI].
func NewAPI(cfg APIConfig) *API { return runapi.NewAPI(cfg) }

// Submit forwards to [runapi.Submit].
func Submit(ctx context.Context, db Database, spec RunSpec, key string) (id string, created bool, err error) {
	return runapi.Submit(ctx, db, spec, key)
}
