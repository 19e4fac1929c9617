// forgeyard node reset.

package cli

import (
	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/recovery/raftrecovery"
)

func (a *app) nodeCommand() *cobra.Command {
	var flags offlineFlags
	reset := &cobra.Command{
		Use: "reset", Short: "Set a stopped node's state aside, so that it can join again", Args: noArguments,
		Long: "Move this node's Raft state and identity into a new folder of its data directory. Nothing is deleted.\n" +
			"Remove the node from its cluster first. It joins again with a new certificate and a join token.",
		Example: "  forgeyard node reset --config forgeyard.ron --dry-run\n  forgeyard node reset --config forgeyard.ron --confirm node-c",
		RunE: func(c *cobra.Command, _ []string) error {
			return a.withStopped(c.Context(), flags.config, func(node *raftrecovery.Stopped) (err error) {
				plan := node.PlanReset()
				if flags.confirm == "" || flags.dryRun {
					if err := a.print(resetResult(plan)); err != nil || flags.dryRun {
						return err
					}
					if flags.confirm, err = a.askForName(c.Context(), "the node loses its place in the cluster", plan.Node); err != nil {
						return err
					}
				}
				if plan, err = node.Reset(c.Context(), flags.confirm); err != nil {
					return err
				}
				return a.print(resetResult(plan))
			})
		},
	}
	flags.register(reset, "the node's `name`")
	c := group(&cobra.Command{Use: "node", Short: "Work on a stopped node's data directory"})
	c.AddCommand(reset)
	return c
}

func resetResult(r raftrecovery.Reset) result {
	return result{doc: r, names: []string{"node/" + r.Node}, draw: func(p *painter) {
		if r.SetAside != "" {
			p.line("%s %s; its old files are in %s", p.good("reset"), r.Node, r.SetAside)
			p.prose("Join it under a new identity: forgeyard pki issue node, then forgeyard cluster add")
			return
		}
		p.line("%s: %s is reset, and these are set aside", p.warn("plan"), r.Node)
		for _, file := range r.Files {
			p.line("  %s", file)
		}
	}}
}
