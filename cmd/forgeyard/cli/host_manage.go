// forgeyard host list, label and remove.

package cli

import (
	"cmp"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func hostName(given string) string { return strings.TrimPrefix(given, "host/") }

func hostsResult(doc any, hosts ...model.Host) result {
	var names []string
	for _, h := range hosts {
		names = append(names, "host/"+h.Name)
	}
	return result{doc: doc, names: names, draw: func(p *painter) {
		var rows [][]cell
		for _, h := range hosts {
			state, detail := p.good("present"), ""
			if !h.Present {
				if state, detail = p.bad("absent"), "it has never connected"; h.LastSeen != nil {
					detail = cmp.Or(h.KeeperError, "last seen "+since(*h.LastSeen))
				}
			}
			rows = append(rows, append([]cell{plain(h.Name), state}, cells(strings.Join(h.Labels, ","), strings.Join(h.Environments, ","), detail, h.Build, h.Node)...))
		}
		if rows == nil {
			p.line("no hosts; a host appears once it runs: forgeyard host run")
			return
		}
		p.table([]column{{head: "HOST"}, {head: "STATE"}, {head: "LABELS"}, {head: "SERVES", drop: 2}, {head: "DETAIL", drop: 1}, {head: "BUILD", wide: true}, {head: "NODE", wide: true}}, rows)
	}}
}

func (a *app) hostListCommand() *cobra.Command {
	return &cobra.Command{
		Use: "list", Short: "List hosts with their labels", Args: noArguments,
		RunE: func(c *cobra.Command, _ []string) error {
			l, err := call(c.Context(), a, (*client.Client).Hosts)
			if err != nil {
				return err
			}
			return a.print(hostsResult(l, l.Hosts...))
		},
	}
}

func (a *app) hostLabelCommand() *cobra.Command {
	return &cobra.Command{
		Use: "label HOST LABEL...", Short: "Give a host labels, or take them away", Args: args(2, 65, "HOST LABEL..."),
		Long:    "KEY=VALUE sets a label, and KEY- removes it. A host starts the services whose labels it gains, and stops those whose labels it loses.",
		Example: "  forgeyard host label web1 env=production role=web\n  forgeyard host label web1 role-",
		RunE: func(c *cobra.Command, given []string) error {
			var in model.LabelRequest
			for _, label := range strings.Split(strings.Join(given[1:], ","), ",") {
				if key, remove := strings.CutSuffix(label, "-"); remove {
					in.Remove = append(in.Remove, key)
				} else {
					in.Add = append(in.Add, label)
				}
			}
			h, err := call2(c.Context(), a, (*client.Client).LabelHost, hostName(given[0]), in)
			if err != nil {
				return err
			}
			return a.print(hostsResult(h, h))
		},
	}
}

func (a *app) hostRemoveCommand() *cobra.Command {
	return &cobra.Command{
		Use: "remove HOST", Short: "Forget a host that is gone, so that no rollout waits for it", Args: args(1, 1, "HOST"),
		RunE: func(c *cobra.Command, given []string) error {
			h, err := call1(c.Context(), a, (*client.Client).RemoveHost, hostName(given[0]))
			if err != nil {
				return err
			}
			return a.print(result{doc: h, names: []string{"host/" + h.Name}, draw: func(p *painter) {
				p.prose("%s is removed. If it connects again, it has no labels and stops its services.", h.Name)
			}})
		},
	}
}
