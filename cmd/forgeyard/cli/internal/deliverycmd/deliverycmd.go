// Package deliverycmd has the commands of repositories, builds, releases and deployments.
package deliverycmd

import (
	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
)

// app wraps the state of one CLI invocation, so that this package can add methods to it.
type app struct{ *shell.App }

// BuildCommand returns "forgeyard build".
func BuildCommand(a *shell.App) *cobra.Command { return (&app{a}).buildCommand() }

// DeployCommand returns "forgeyard deploy".
func DeployCommand(a *shell.App) *cobra.Command { return (&app{a}).deployCommand() }

// ReleaseCommand returns "forgeyard release".
func ReleaseCommand(a *shell.App) *cobra.Command { return (&app{a}).releaseCommand() }

// RepoCommand returns "forgeyard repo".
func RepoCommand(a *shell.App) *cobra.Command { return (&app{a}).repoCommand() }
