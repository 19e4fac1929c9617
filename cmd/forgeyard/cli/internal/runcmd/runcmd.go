// Package runcmd has the commands of runs, queues, agents and events.
package runcmd

import (
	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
)

// app wraps the state of one CLI invocation, so that this package can add methods to it.
type app struct{ *shell.App }

// AgentsCommand returns "forgeyard agents".
func AgentsCommand(a *shell.App) *cobra.Command { return (&app{a}).agentsCommand() }

// EventsCommand returns "forgeyard events".
func EventsCommand(a *shell.App) *cobra.Command { return (&app{a}).eventsCommand() }

// QueuesCommand returns "forgeyard queues".
func QueuesCommand(a *shell.App) *cobra.Command { return (&app{a}).queuesCommand() }

// RunCommand returns "forgeyard run".
func RunCommand(a *shell.App) *cobra.Command { return (&app{a}).runCommand() }
