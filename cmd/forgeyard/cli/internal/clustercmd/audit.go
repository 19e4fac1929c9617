// This file implements forgeyard audit list: who did what to the fleet.

package clustercmd

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
)

func (a *app) auditCommand() *cobra.Command {
	var actor, action, target string
	var since string
	var limit int
	var before int64
	list := &cobra.Command{
		Use: "list", Short: "List administrative actions, newest first, including refused ones", Args: shell.NoArguments,
		Example: "  forgeyard audit list --since 24h\n  forgeyard audit list --action cluster.remove -o json",
		RunE: func(c *cobra.Command, _ []string) error {
			from, err := shell.SinceTime(since, limit)
			if err != nil {
				return err
			}
			l, err := shell.Call1(c.Context(), a.App, (*client.Client).Audit,
				client.AuditFilter{Actor: actor, Action: action, Target: target, Since: from, Before: before, Limit: limit})
			if err != nil {
				return err
			}
			return a.Print(auditResult(l))
		},
	}
	f := list.Flags()
	f.StringVar(&actor, "actor", "", "only entries whose actor contains this text")
	f.StringVar(&action, "action", "", "only entries whose action contains this text")
	f.StringVar(&target, "target", "", "only entries whose target contains this text")
	f.StringVar(&since, "since", "", "only from this `time` on, such as 24h or 'yesterday 14:00'")
	f.IntVar(&limit, "limit", 50, "maximum number of entries, up to 1000")
	f.Int64Var(&before, "before", 0, "only entries below this number, for the next page")
	c := shell.Group(&cobra.Command{Use: "audit", Short: "See who did what to the fleet"})
	c.AddCommand(list)
	return c
}

func auditResult(l model.AuditList) shell.Result {
	var names []string
	for _, e := range l.Entries {
		names = append(names, fmt.Sprintf("audit/%d", e.Seq))
	}
	return shell.Result{Doc: l, Names: names, Draw: func(p *shell.Painter) {
		var rows [][]shell.Cell
		for _, e := range l.Entries {
			seq, outcome := fmt.Sprint(e.Seq), p.Warn(e.Outcome)
			if e.Seq == 0 {
				seq = "waiting"
			}
			if e.Outcome == "accepted" {
				outcome = p.Good(e.Outcome)
			}
			row := append(shell.Cells(seq, shell.Stamp(e.At), e.Actor, e.Action, e.Target), outcome)
			rows = append(rows, append(row, shell.Cells(e.Detail, e.Node, fmt.Sprint(uint64(e.Epoch)))...))
		}
		p.TableKeeping([]string{"TARGET", "DETAIL"}, []shell.Column{
			{Head: "SEQ", Drop: 3}, {Head: "TIME"}, {Head: "ACTOR"}, {Head: "ACTION"}, {Head: "TARGET", Drop: 1}, {Head: "OUTCOME"}, {Head: "DETAIL", Drop: 2},
			{Head: "NODE", Wide: true}, {Head: "EPOCH", Wide: true},
		}, rows)
		if l.Incomplete != "" {
			p.Prose("note: %s", l.Incomplete)
		}
		if l.Next != 0 {
			p.Prose("more: add --before %d", l.Next)
		}
	}}
}
