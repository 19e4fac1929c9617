// This file implements forgeyard agents trust and untrust.

package runcmd

import (
	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/secret/model"
)

func (a *app) agentTrustCommands() []*cobra.Command {
	command := func(trusted bool, result string, c *cobra.Command) *cobra.Command {
		c.Args, c.ValidArgsFunction = shell.Args(1, 1, "AGENT"), a.completeAgent
		c.RunE = func(c *cobra.Command, given []string) error {
			d, err := shell.Call2(c.Context(), a.App, (*client.Client).TrustAgent, agentID(given[0]), model.TrustRequest{Trusted: trusted})
			if err != nil {
				return err
			}
			if !trusted && d.Unknown {
				return access.ErrNoAgent.Because("there is no agent %s, so no trust was withdrawn", d.Agent)
			}
			return a.Print(shell.Result{Doc: d, Names: []string{"agent/" + d.Agent}, Draw: func(p *shell.Painter) {
				p.Prose("agent %s %s", d.Agent, result)
				for _, w := range d.Warnings {
					p.Prose("%s: %s", p.Warn("warning"), w)
				}
			}})
		}
		return c
	}
	return []*cobra.Command{
		command(true, "is trusted: it gets stored secrets, and only builds that have a right to secrets", &cobra.Command{
			Use: "trust AGENT", Short: "Let an agent have stored secrets",
			Long: "Let an agent have stored secrets. It then takes no pull request, no other build without a right to secrets, " +
				"and no run that is submitted by hand.\n" +
				"It builds what is released, and first discards its caches. AGENT is the id in its certificate.\n" +
				"Trust it before it first connects: an earlier job may have changed its images or copied its key.",
			Example: "  forgeyard agents trust release-1",
		}),
		command(false, "is not trusted", &cobra.Command{Use: "untrust AGENT", Short: "Send an agent no more stored secrets"}),
	}
}
