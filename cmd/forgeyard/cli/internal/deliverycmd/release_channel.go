// This file implements forgeyard release channel: create, change and list channels.

package deliverycmd

import (
	"cmp"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/release/model"
)

func (a *app) releaseChannelCommand() *cobra.Command {
	c := shell.Group(&cobra.Command{Use: "channel", Short: "Create, change and list channels"})
	c.AddCommand(a.channelSetCommand(), &cobra.Command{
		Use: "list [PROJECT]", Short: "List channels, and the publishers that they may use", Args: shell.Args(0, 1, "[PROJECT]"),
		RunE: func(c *cobra.Command, given []string) error {
			l, err := shell.Call1(c.Context(), a.App, (*client.Client).Channels, shell.First(given))
			if err != nil {
				return err
			}
			return a.Print(channelsResult(l, l.Channels, "configured publishers: "+cmp.Or(strings.Join(l.Publishers, ", "), "none")))
		},
	})
	return c
}

func (a *app) channelSetCommand() *cobra.Command {
	var publishers []string
	var approvals int
	var global bool
	var after string
	c := &cobra.Command{
		Use: "set PROJECT/CHANNEL", Short: "Create a channel or change its settings", Args: shell.Args(1, 1, "PROJECT/CHANNEL"),
		Long: "Create a channel or change its settings. A setting whose flag is left out keeps its value.",
		Example: "  forgeyard release channel set app/stable --publish downloads --approvals 1\n  forgeyard " +
			"release channel set shop/production --after shop/staging",
		RunE: func(c *cobra.Command, given []string) error {
			project, name, err := channelName(given[0])
			if err != nil {
				return err
			}
			var in model.ChannelRequest
			if c.Flags().Changed("publish") {
				names := slices.DeleteFunc(append([]string{}, publishers...), func(s string) bool { return s == "" })
				in.Publishers = &names
			}
			if c.Flags().Changed("approvals") {
				in.Approvals = &approvals
			}
			if c.Flags().Changed("global") {
				in.Global = &global
			}
			if c.Flags().Changed("after") {
				in.After = &after
			}
			ch, err := shell.Call3(c.Context(), a.App, (*client.Client).SetChannel, project, name, in)
			if err != nil {
				return err
			}
			return a.Print(channelsResult(ch, []model.Channel{ch}, "next: forgeyard release promote "+ch.Project+" VERSION --to "+ch.Name))
		},
	}
	c.Flags().StringSliceVar(&publishers, "publish", nil, `publisher of the daemons' configuration; repeat it for more, or give "" for none`)
	c.Flags().IntVar(&approvals, "approvals", 0, "how many other people must approve each promotion")
	c.Flags().StringVar(&after, "after", "", "promote a version only after it has passed its watch in this `environment`; \"\" removes that gate")
	c.Flags().BoolVar(&global, "global", false, "promote only while no other global channel has a promotion in progress")
	return c
}

func channelsResult(doc any, channels []model.Channel, footer string) shell.Result {
	var names []string
	var rows [][]shell.Cell
	for _, c := range channels {
		names = append(names, "channel/"+c.Project+"/"+c.Name)
		rows = append(rows, shell.Cells(c.Project+"/"+c.Name, c.Version, shell.Amount(c.Seq),
			strings.Join(c.Publishers, ","), shell.Count(c.Approvals), shell.YesNo(&c.Global), c.InFlight, c.After))
	}
	return shell.Result{Doc: doc, Names: names, Draw: func(p *shell.Painter) {
		if len(rows) == 0 {
			p.Line("no channels; create one with: forgeyard release channel set PROJECT/CHANNEL")
		} else {
			p.Table([]shell.Column{{Head: "CHANNEL"}, {Head: "VERSION"}, {Head: "SEQ", Drop: 3}, {Head: "PUBLISHERS"}, {Head: "APPROVALS", Drop: 1},
				{Head: "GLOBAL", Drop: 2}, {Head: "IN FLIGHT"}, {Head: "AFTER"}}, rows)
		}
		p.Line("")
		p.Line("%s", footer)
	}}
}
