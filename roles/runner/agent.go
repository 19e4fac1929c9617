// This file re-exports the public names of the packages agent and journal.

package runner

import (
	"github.com/forgeyard/forgeyard/roles/runner/internal/agent"
	"github.com/forgeyard/forgeyard/roles/runner/internal/journal"
)

// These types are aliases. They are documented in internal/agent and internal/journal.
type (
	AgentConfig = agent.AgentConfig
	Entry       = journal.Entry
	EntryKind   = journal.EntryKind
)

// These constants are defined and documented in package journal.
const (
	EntryClose    = journal.EntryClose
	EntryDispatch = journal.EntryDispatch
	EntryFinish   = journal.EntryFinish
	EntryStart    = journal.EntryStart
	OldStartsFile = journal.OldStartsFile
	StartsFile    = journal.StartsFile
)

// NewAgent forwards to [agent.NewAgent].
func NewAgent(cfg AgentConfig) (*agent.Agent, error) { return agent.NewAgent(cfg) }

// RemoveTree forwards to [agent.RemoveTree].
func RemoveTree(dir string) error { return agent.RemoveTree(dir) }
