// Package clustercmd has the commands that operate a cluster.
package clustercmd

import (
	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
)

// app wraps the state of one CLI invocation, so that this package can add methods to it.
type app struct{ *shell.App }

// ActorsCommand returns "forgeyard actors".
func ActorsCommand(a *shell.App) *cobra.Command { return (&app{a}).actorsCommand() }

// AuditCommand returns "forgeyard audit".
func AuditCommand(a *shell.App) *cobra.Command { return (&app{a}).auditCommand() }

// ClusterCommand returns "forgeyard cluster".
func ClusterCommand(a *shell.App) *cobra.Command { return (&app{a}).clusterCommand() }

// ConsoleCommand returns "forgeyard console".
func ConsoleCommand(a *shell.App) *cobra.Command { return (&app{a}).consoleCommand() }

// GcCommand returns "forgeyard gc".
func GcCommand(a *shell.App) *cobra.Command { return (&app{a}).gcCommand() }

// MigrateCommand returns "forgeyard migrate".
func MigrateCommand(a *shell.App) *cobra.Command { return (&app{a}).migrateCommand() }

// NodeCommand returns "forgeyard node".
func NodeCommand(a *shell.App) *cobra.Command { return (&app{a}).nodeCommand() }
