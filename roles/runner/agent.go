// The agent: the public names of package agent.

package runner

import "github.com/forgeyard/forgeyard/roles/runner/internal/agent"

// Types that package agent defines and documents.
type (
	Agent       = agent.Agent
	AgentConfig = agent.AgentConfig
	Entry       = agent.Entry
	EntryKind   = agent.EntryKind
)

// Constants that package agent defines and documents.
const (
	EntryClose    = agent.EntryClose
	EntryDispatch = agent.EntryDispatch
	EntryFinish   = agent.EntryFinish
	EntryStart    = agent.EntryStart
	OldStartsFile = agent.OldStartsFile
	StartsFile    = agent.StartsFile
)

// Errors that package agent defines and documents.
var (
	ErrDirDamaged = agent.ErrDirDamaged
)

// NewAgent forwards to [agent.NewAgent].
func NewAgent(cfg AgentConfig) (*Agent, error) { return agent.NewAgent(cfg) }
