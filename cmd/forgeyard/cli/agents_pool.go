// forgeyard agents pool.

package cli

import (
	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

func (a *app) agentPoolCommand() *cobra.Command {
	return &cobra.Command{
		Use: "pool AGENT POOL", Short: "Give an agent only the jobs of a pool", Args: args(2, 2, "AGENT POOL"), ValidArgsFunction: a.completeAgent,
		Long: "Put an agent into a pool. It then takes only that pool's jobs, and no other agent takes those. \"\" takes it out.\n" +
			"AGENT is the id in its certificate. Set the pool before the agent first connects, and it never runs another job.",
		Example: "  forgeyard agents pool sandbox-1 forks\n  forgeyard repo set acme/shop --fork-pool forks",
		RunE: func(c *cobra.Command, given []string) error {
			d, err := call2(c.Context(), a, (*client.Client).SetAgentPool, agentID(given[0]), model.PoolRequest{Pool: given[1]})
			if err != nil {
				return err
			}
			return a.print(result{doc: d, names: []string{"agent/" + d.Agent}, draw: func(p *painter) {
				if d.Pool == "" {
					p.line("agent %s is in no pool", d.Agent)
				} else {
					p.line("agent %s is in the pool %s", d.Agent, d.Pool)
				}
				if !d.Known {
					p.line("no agent of this id has connected yet; the others: forgeyard agents list")
				}
			}})
		},
	}
}
