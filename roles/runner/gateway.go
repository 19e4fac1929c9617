// This file re-exports the public names of package gateway, the daemon's side of agent sessions and transfers.

package runner

import (
	"github.com/forgeyard/forgeyard/roles/runner/internal/gateway"
	"github.com/forgeyard/forgeyard/transport"
)

// Types that package gateway defines and documents.
type (
	Blobs           = gateway.Blobs
	Database        = gateway.Database
	LogStore        = gateway.LogStore
	Sessions        = gateway.Sessions
	SessionsConfig  = gateway.SessionsConfig
	Transfers       = gateway.Transfers
	TransfersConfig = gateway.TransfersConfig
)

// Constants that package gateway defines and documents.
const (
	MaxStored    = gateway.MaxStored
	MaxTransfers = gateway.MaxTransfers
)

// These errors are defined and documented in package gateway.
var (
	ErrLogFull        = gateway.ErrLogFull
	ErrTransferBusy   = gateway.ErrTransferBusy
	ErrTransferDenied = gateway.ErrTransferDenied
)

// Attach forwards to [gateway.Attach].
func Attach(e *transport.Endpoint, s *Sessions) { gateway.Attach(e, s) }

// NewSessions forwards to [gateway.NewSessions].
func NewSessions(cfg SessionsConfig) *Sessions { return gateway.NewSessions(cfg) }

// NewTransfers forwards to [gateway.NewTransfers].
func NewTransfers(cfg TransfersConfig) *Transfers { return gateway.NewTransfers(cfg) }
