// This file implements forgeyard agents pool.

package runcmd

import (
	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

func (a *app) agentPoolCommand() *cobra.Command {
	return &cobra.Command{
		Use: "pool AGENT POOL", Short: "Restrict an agent to the jobs of one pool", Args: shell.Args(2, 2, "AGENT POOL"), ValidArgsFunction: a.completeAgent,
		Long: "Put an agent into a pool. It then takes only that pool's jobs, and no other agent takes those. \"\" takes it out.\n" +
			"AGENT is the id in its certificate. Set the pool before the agent first connects, and it never runs another job.",
		Example: "  forgeyard agents pool sandbox-1 forks\n  forgeyard repo set acme/shop --fork-pool forks",
		RunE: func(c *cobra.Command, given []string) error {
			d, err := shell.Call2(c.Context(), a.App, (*client.Client).SetAgentPool, agentID(given[0]), model.PoolRequest{Pool: given[1]})
			if err != nil {
				return err
			}
			return a.Print(shell.Result{Doc: d, Names: []string{"agent/" + d.Agent}, Draw: func(p *shell.Painter) {
				if d.Pool == "" {
					p.Line("agent %s is in no pool", d.Agent)
				} else {
					p.Line("agent %s is in the pool %s", d.Agent, d.Pool)
				}
				if !d.Known {
					p.Line("no agent of this id has connected yet; the others: forgeyard agents list")
				}
			}})
		},
	}
}
