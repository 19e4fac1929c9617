// This file re-exports the public names of package gateway, the daemon's side of agent sessions and transfers.

package runner

import (
	"github.com/forgeyard/forgeyard/roles/runner/internal/gateway"
	"github.com/forgeyard/forgeyard/transport"
)

// Types that package gateway defines and documents.
type (
	Sessions       = gateway.Sessions
	SessionsConfig = gateway.SessionsConfig
)

// Attach forwards to [gateway.Attach].
func Attach(e *transport.Endpoint, s *Sessions) { gateway.Attach(e, s) }

// NewSessions forwards to [gateway.NewSessions].
func NewSessions(cfg SessionsConfig) *Sessions { return gateway.NewSessions(cfg) }
