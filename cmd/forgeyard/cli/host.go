// forgeyard host: the machines that run services.

package cli

import "github.com/spf13/cobra"

func (a *app) hostCommand(deps Deps) *cobra.Command {
	c := group(&cobra.Command{Use: "host", Short: "Run and manage the machines that run services"})
	add(c, "Manage:", a.hostListCommand(), a.hostLabelCommand(), a.hostRemoveCommand())
	add(c, "On a host:", deps.HostKeep, deps.HostRun)
	return c
}
