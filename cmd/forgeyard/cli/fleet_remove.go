// This file defines forgeyard fleet remove.

package cli

import (
	"strings"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

func (f *fleetApp) removeCommand() *cobra.Command {
	var lost, all, here, force, yes bool
	c := &cobra.Command{
		Use: "remove MACHINE | remove --all | remove --here", Short: "Take a machine out of the fleet, and uninstall it", Args: shell.Args(0, 1, "MACHINE"),
		Long: "Take a machine out of the cluster, revoke its certificates, and delete Forgeyard's units, users, keys and data there. " +
			"The database, the artifact store and the data of services stay. " +
			"--here uninstalls an old server after a move, even if its name now points to the new server, and contacts no other machine of the fleet.",
		Example: "  forgeyard fleet remove 10.0.0.22 --yes\n  forgeyard fleet remove 10.0.0.13 --lost --yes",
		RunE: func(c *cobra.Command, named []string) error {
			if here && len(named) > 0 {
				return shell.Usagef("leave one of them out", "--here means this machine, and takes no MACHINE")
			}
			if here {
				return f.removeHere(c.Context(), yes, force)
			}
			if force {
				return shell.Usagef("leave it out", "--force applies only to --here")
			}
			if all == (len(named) == 1) || all && lost {
				return shell.Usagef("see: forgeyard fleet remove --help", "name one MACHINE, or give --all")
			}
			if err := setup.CheckHosts(named); err != nil {
				return shell.Usagef("name it as fleet.yaml does", "%s", err.Error())
			}
			in, hosts, err := f.open(nil)
			if err != nil {
				return err
			}
			if !all {
				hosts = named
			}
			effect := "this deletes the keys and data of Forgeyard on " + strings.Join(hosts, ", ")
			if all {
				effect += ", and stops all services"
			} else if lost {
				effect = "this revokes the certificates of " + hosts[0] + ", and removes it from the fleet permanently"
			}
			consequences := effect + ":\n" + strings.Join(in.Describe(c.Context(), hosts), "\n")
			if err := f.confirm(c.Context(), yes, consequences, "Remove?"); err != nil {
				return err
			}
			if all {
				if err := f.changing(in).RemoveAll(c.Context()); err != nil {
					return err
				}
				return f.done(hosts, "the fleet is uninstalled; the database, the artifact store and this folder remain")
			}
			if err := f.changing(in).Remove(c.Context(), hosts[0], lost); err != nil {
				return err
			}
			text := "removed " + hosts[0]
			if p, _ := in.Folder.Patroni(); p.Machines[hosts[0]].IsValid() {
				text += "; it is still a member of Patroni. Once it is off, run: forgeyard fleet replace " + hosts[0]
			} else if in.Folder.Has(hosts[0], setup.Daemon) && len(in.Folder.Hosts) == 3 {
				text += "; the quorum needs both daemons that are left, so neither can restart until you run forgeyard fleet add daemon MACHINE"
			} else if in.Folder.Has(hosts[0], setup.Daemon) {
				text += "; the other machines still try to reach it until you run forgeyard fleet apply, or forgeyard fleet add daemon MACHINE"
			}
			return f.done(hosts, text)
		},
	}
	c.Flags().BoolVar(&lost, "lost", false, "the machine is permanently gone; do not contact it")
	c.Flags().BoolVar(&all, "all", false, "uninstall every machine, which ends the fleet")
	c.Flags().BoolVar(&here, "here", false, "uninstall only this machine, whose fleet has moved to another server")
	c.Flags().BoolVar(&force, "force", false, "with --here: uninstall even if the backups cannot confirm the restore on the new server")
	c.Flags().BoolVar(&yes, "yes", false, "do not ask")
	c.MarkFlagsMutuallyExclusive("here", "all")
	c.MarkFlagsMutuallyExclusive("here", "lost")
	return c
}
