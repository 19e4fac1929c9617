// This file defines forgeyard fleet reboot.

package cli

import (
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/reboot"
)

func (f *fleetApp) rebootCommand() *cobra.Command {
	var yes bool
	var options reboot.Options
	c := &cobra.Command{
		Use: "reboot [MACHINE…]", Short: "Reboot one machine at a time, when the fleet can do without it", Args: shell.Args(0, -1, "[MACHINE…]"),
		Long: "Reboot the machines one at a time. It first makes the check of cluster whatif, and asks if an environment, PostgreSQL or the artifact " +
			"store would stop. It waits for a machine's jobs and rollouts before the reboot, and for its daemon, its services and PostgreSQL's " +
			"standbys afterwards. The machine on which the command runs is last. Repeat an interrupted command to continue it.",
		Example: "  forgeyard fleet reboot\n  forgeyard fleet reboot server.example.org --yes",
		RunE: func(c *cobra.Command, named []string) error {
			if options.Wait <= 0 || options.Settle < 0 {
				return shell.Usagef("for example --wait 15m --settle 30s", "--wait must be positive, and --settle must not be negative")
			}
			in, hosts, err := f.open(named)
			if err != nil {
				return err
			}
			// Wait at least as long as the load balancer needs to remove a host, because it is equally slow to add the host back.
			if !c.Flags().Changed("settle") {
				options.Settle = max(options.Settle, in.Folder.BalancerWait)
			}
			options.Confirm = func(outages string) error { return f.confirm(c.Context(), yes, outages, "Reboot?") }
			options.JobWait = f.jobWait
			result, err := reboot.Run(c.Context(), in, hosts, options)
			if err != nil {
				return err
			}
			if result.Local != "" {
				return f.done(result.Hosts, result.Local+" is this machine, and reboots in a few seconds. No machine is left after it. "+
					"When it is back, check the fleet with: "+f.onThisFleet("forgeyard cluster doctor"))
			}
			return f.done(result.Hosts, "rebooted: "+strings.Join(result.Hosts, ", "))
		},
	}
	c.Flags().BoolVar(&yes, "yes", false, "accept the outages that the first check finds, such as those of a single server")
	c.Flags().DurationVar(&options.Wait, "wait", 15*time.Minute, "how long to wait until a machine is safe to reboot, and again until it is back")
	c.Flags().DurationVar(&options.Settle, "settle", 30*time.Second,
		"how long a machine must be healthy before the next one reboots; give your load balancer time to add it again")
	return c
}
