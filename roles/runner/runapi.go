// This file re-exports the public names of package runapi, the HTTP API of runs and agents.

package runner

import (
	"context"

	"github.com/forgeyard/forgeyard/roles/runner/internal/gateway"
	"github.com/forgeyard/forgeyard/roles/runner/internal/runapi"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

// These are aliases for types of package runapi, which documents them.
type (
	API       = runapi.API
	APIConfig = runapi.APIConfig
)

// Constants that package runapi defines and documents.
const (
	DefaultList       = runapi.DefaultList
	IdempotencyHeader = runapi.IdempotencyHeader
	MaxList           = runapi.MaxList
	MaxSource         = runapi.MaxSource
)

// These errors are defined and documented in package runapi.
var (
	ErrKeyReused       = runapi.ErrKeyReused
	ErrNoArtifactStore = runapi.ErrNoArtifactStore
	ErrSourceMissing   = runapi.ErrSourceMissing
)

// Get forwards to [runapi.Get].
func Get(ctx context.Context, db gateway.Database, id string) (model.Run, error) {
	return runapi.Get(ctx, db, id)
}

// NewAPI forwards to [runapi.NewAPI].
func NewAPI(cfg APIConfig) *API { return runapi.NewAPI(cfg) }

// Submit forwards to [runapi.Submit].
func Submit(ctx context.Context, db gateway.Database, spec model.RunSpec, key string) (id string, created bool, err error) {
	return runapi.Submit(ctx, db, spec, key)
}
