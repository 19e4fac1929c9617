// Package servicecmd has the commands of environments and of the hosts that run them.
//
// This file exports the commands for the command tree.
package servicecmd

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
)

// app wraps the shell's App, so that this package can add methods to it.
type app struct{ *shell.App }

// VariablesReader reads a .env file, or standard input for "-".
type VariablesReader func(ctx context.Context, a *shell.App, file string) (map[string]string, error)

// EnvCommand returns "forgeyard env".
func EnvCommand(a *shell.App, read VariablesReader, readSecret SecretReader) *cobra.Command {
	return (&app{a}).envCommand(read, readSecret)
}

// ShipCommand returns "forgeyard ship".
func ShipCommand(a *shell.App) *cobra.Command { return (&app{a}).shipCommand() }

// HostCommand returns "forgeyard host". onHost lists the subcommands that run on the host itself; nil entries are
// skipped.
func HostCommand(invocation *shell.App, onHost ...*cobra.Command) *cobra.Command {
	a := &app{invocation}
	c := shell.Group(&cobra.Command{Use: "host", Short: "Run and manage the machines that run services"})
	shell.Add(c, "Manage:", a.hostListCommand(), a.hostLabelCommand(), a.hostRemoveCommand())
	shell.Add(c, "On a host:", onHost...)
	return c
}

func refusedAs(err error, fault *access.Fault) bool { return shell.RefusedAs(err, fault) }
