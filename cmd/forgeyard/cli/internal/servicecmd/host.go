// This file implements forgeyard host list, label and remove.

package servicecmd

import (
	"cmp"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/deliverycmd"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/render"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func hostName(given string) string { return strings.TrimPrefix(given, "host/") }

func hostsResult(doc any, hosts ...model.Host) shell.Result {
	var names []string
	for _, h := range hosts {
		names = append(names, "host/"+h.Name)
	}
	return shell.Result{Doc: doc, Names: names, Draw: func(p *shell.Painter) {
		var rows [][]shell.Cell
		for _, h := range hosts {
			state, detail := p.Good("present"), ""
			if h.Stopping {
				state, detail = p.Bad("stopping"), "it gets no new work"
			} else if h.Unknown {
				state, detail = p.Warn("unknown"), "PostgreSQL has not stored its reports"
			} else if !h.Present {
				state, detail = p.Bad("absent"), "it has never connected"
				if h.LastSeen != nil {
					detail = cmp.Or(h.KeeperError, "last seen "+deliverycmd.Since(*h.LastSeen))
				}
			}
			disk := model.FullestDisk(h.Disks)
			detail = cmp.Or(detail, diskTrouble(disk))
			row := append([]shell.Cell{shell.Plain(h.Name), state}, shell.Cells(strings.Join(h.Labels, ","), servedText(h.Environments))...)
			rows = append(rows, append(append(row, freeCell(p, disk)), shell.Cells(detail, h.Build, h.Node)...))
		}
		if rows == nil {
			p.Prose("no hosts; a host appears once it runs: forgeyard host run")
			return
		}
		p.Table([]shell.Column{
			{Head: "HOST"}, {Head: "STATE"}, {Head: "LABELS"}, {Head: "SERVES", Drop: 2}, {Head: "FREE", Drop: 3}, {Head: "DETAIL", Drop: 1},
			{Head: "BUILD", Wide: true}, {Head: "NODE", Wide: true},
		}, rows)
		for _, h := range hosts {
			if p.Wide && !fitsOneCell(h.Environments) {
				p.Line("")
				p.Line("%s serves:", h.Name)
				for _, name := range h.Environments {
					p.Line("  %s", name)
				}
			}
		}
		usage := usageTable{withEnvironment: true}
		for _, h := range hosts {
			usage.add(h.Name, h.Usage)
		}
		usage.draw(p)
	}}
}

// fitsOneCell reports whether the names of a host's environments fit in the SERVES column of the table of hosts.
func fitsOneCell(environments []string) bool {
	const width = 60
	return len(environments) < 2 || len(strings.Join(environments, ",")) <= width
}

// servedText names a host's environments, or counts them if they are too many.
func servedText(environments []string) string {
	if fitsOneCell(environments) {
		return strings.Join(environments, ",")
	}
	return render.Count(len(environments)) + " environments"
}

// freeCell shows the free space of a disk, which may be nil.
func freeCell(p *shell.Painter, d *model.Disk) shell.Cell {
	switch {
	case d == nil:
		return shell.Plain("")
	case d.Full():
		return p.Bad(render.Bytes(d.Free))
	case d.Low():
		return p.Warn(render.Bytes(d.Free))
	}
	return shell.Plain(render.Bytes(d.Free))
}

// diskTrouble describes a disk that is nearly full; "" for any other, and for nil.
func diskTrouble(d *model.Disk) string {
	if d == nil || !d.Low() {
		return ""
	}
	return d.String()
}

func (a *app) hostListCommand() *cobra.Command {
	return &cobra.Command{
		Use: "list", Short: "List hosts with their labels", Args: shell.NoArguments,
		Long: "List hosts with their labels and environments. If a host serves many, the table counts them, and -o wide lists them below it.",
		RunE: func(c *cobra.Command, _ []string) error {
			l, err := shell.Call(c.Context(), a.App, (*client.Client).Hosts)
			if err != nil {
				return err
			}
			return a.Print(hostsResult(l, l.Hosts...))
		},
	}
}

func (a *app) hostLabelCommand() *cobra.Command {
	var yes bool
	c := &cobra.Command{
		Use: "label HOST LABEL...", Short: "Give a host labels, or take them away", Args: shell.Args(2, 65, "HOST LABEL..."),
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
			if !yes {
				if err := a.confirmReplacedLabels(c.Context(), hostName(given[0]), in); err != nil {
					return err
				}
			}
			h, err := shell.Call2(c.Context(), a.App, (*client.Client).LabelHost, hostName(given[0]), in)
			if err != nil {
				return err
			}
			for _, note := range h.Notes {
				a.Note("note: %s", note)
			}
			return a.Print(hostsResult(h, h))
		},
	}
	c.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask before a new value of a label stops an environment on its last host")
	return c
}

func (a *app) hostRemoveCommand() *cobra.Command {
	return &cobra.Command{
		Use: "remove HOST", Short: "Forget a host that is gone, so that no rollout waits for it", Args: shell.Args(1, 1, "HOST"),
		RunE: func(c *cobra.Command, given []string) error {
			h, err := shell.Call1(c.Context(), a.App, (*client.Client).RemoveHost, hostName(given[0]))
			if err != nil {
				return err
			}
			return a.Print(shell.Result{Doc: h, Names: []string{"host/" + h.Name}, Draw: func(p *shell.Painter) {
				p.Prose("%s is removed. If it connects again, it has no labels, and stops only the services whose home has moved.", h.Name)
				if len(h.Environments) > 0 {
					p.Prose("If it is only cut off, it still serves %s, and gets no new version, access rule or maintenance.",
						strings.Join(h.Environments, ", "))
				}
			}})
		},
	}
}
