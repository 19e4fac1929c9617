// This file implements forgeyard node reset.

package clustercmd

import (
	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/recovery/raftrecovery"
)

func (a *app) nodeCommand() *cobra.Command {
	var flags offlineFlags
	reset := &cobra.Command{
		Use: "reset", Short: "Set a stopped node's state aside, so that it can join again", Args: shell.NoArguments,
		Long: "Move this node's Raft state and identity into a new folder of its data directory. Nothing is deleted.\n" +
			"Remove the node from its cluster first. It joins again with a new certificate and a join token.",
		Example: "  forgeyard node reset --config forgeyard.ron --dry-run\n  forgeyard node reset --config forgeyard.ron --confirm node-c",
		RunE: func(c *cobra.Command, _ []string) error {
			return a.withStopped(c.Context(), flags.config, func(node *raftrecovery.Stopped) (err error) {
				plan := node.PlanReset()
				if flags.confirm == "" || flags.dryRun {
					if err := a.Print(resetResult(plan)); err != nil || flags.dryRun {
						return err
					}
					if flags.confirm, err = a.AskForName(c.Context(), "the node loses its place in the cluster", plan.Node); err != nil {
						return err
					}
				}
				if plan, err = node.Reset(c.Context(), flags.confirm); err != nil {
					return err
				}
				return a.Print(resetResult(plan))
			})
		},
	}
	flags.register(reset, "the node's `name`")
	c := shell.Group(&cobra.Command{Use: "node", Short: "Work on a stopped node's data directory"})
	c.AddCommand(reset)
	return c
}

func resetResult(r raftrecovery.Reset) shell.Result {
	return shell.Result{Doc: r, Names: []string{"node/" + r.Node}, Draw: func(p *shell.Painter) {
		if r.SetAside != "" {
			p.Line("%s %s; its old files are in %s", p.Good("reset"), r.Node, r.SetAside)
			p.Prose("Join it under a new identity: forgeyard pki issue node NAME, then forgeyard cluster add")
			return
		}
		p.Line("%s: %s is reset, and these are set aside", p.Warn("plan"), r.Node)
		for _, file := range r.Files {
			p.Line("  %s", file)
		}
	}}
}
