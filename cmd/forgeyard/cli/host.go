// forgeyard host: the machines that run services.

package cli

import (
	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
)

func (a *app) hostCommand(deps Deps) *cobra.Command {
	c := shell.Group(&cobra.Command{Use: "host", Short: "Run and manage the machines that run services"})
	shell.Add(c, "Manage:", a.hostListCommand(), a.hostLabelCommand(), a.hostRemoveCommand())
	shell.Add(c, "On a host:", deps.HostKeep, deps.HostRun)
	return c
}
