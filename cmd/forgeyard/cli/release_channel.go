// forgeyard release channel: create, change and list channels.

package cli

import (
	"cmp"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/release/model"
)

func (a *app) releaseChannelCommand() *cobra.Command {
	c := group(&cobra.Command{Use: "channel", Short: "Create, change and list channels"})
	c.AddCommand(a.channelSetCommand(), &cobra.Command{
		Use: "list [PROJECT]", Short: "List channels, and the publishers that they may use", Args: args(0, 1, "[PROJECT]"),
		RunE: func(c *cobra.Command, given []string) error {
			l, err := call1(c.Context(), a, (*client.Client).Channels, first(given))
			if err != nil {
				return err
			}
			return a.print(channelsResult(l, l.Channels, "configured publishers: "+cmp.Or(strings.Join(l.Publishers, ", "), "none")))
		},
	})
	return c
}

func (a *app) channelSetCommand() *cobra.Command {
	var publishers []string
	var approvals int
	var global bool
	c := &cobra.Command{
		Use: "set PROJECT/CHANNEL", Short: "Create a channel or change its settings", Args: args(1, 1, "PROJECT/CHANNEL"),
		Long:    "Create a channel or change its settings. A setting whose flag is left out keeps its value.",
		Example: "  forgeyard release channel set app/stable --publish downloads --approvals 1",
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
			ch, err := call3(c.Context(), a, (*client.Client).SetChannel, project, name, in)
			if err != nil {
				return err
			}
			return a.print(channelsResult(ch, []model.Channel{ch}, "next: forgeyard release promote "+ch.Project+" VERSION --to "+ch.Name))
		},
	}
	c.Flags().StringSliceVar(&publishers, "publish", nil, `publisher of the daemons' configuration; repeat it for more, or give "" for none`)
	c.Flags().IntVar(&approvals, "approvals", 0, "how many other people must approve each promotion")
	c.Flags().BoolVar(&global, "global", false, "promote only while no other global channel does")
	return c
}

func channelsResult(doc any, channels []model.Channel, footer string) result {
	var names []string
	var rows [][]cell
	for _, c := range channels {
		names = append(names, "channel/"+c.Project+"/"+c.Name)
		rows = append(rows, cells(c.Project+"/"+c.Name, c.Version, amount(c.Seq), strings.Join(c.Publishers, ","), count(c.Approvals), yesNo(&c.Global), c.InFlight))
	}
	return result{doc: doc, names: names, draw: func(p *painter) {
		if len(rows) == 0 {
			p.line("no channels; create one with: forgeyard release channel set PROJECT/CHANNEL")
		} else {
			p.table([]column{{head: "CHANNEL"}, {head: "VERSION"}, {head: "SEQ", drop: 3}, {head: "PUBLISHERS"}, {head: "APPROVALS", drop: 1},
				{head: "GLOBAL", drop: 2}, {head: "IN FLIGHT"}}, rows)
		}
		p.line("")
		p.line("%s", footer)
	}}
}
