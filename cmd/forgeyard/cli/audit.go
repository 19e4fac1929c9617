// forgeyard audit list: who did what to the fleet.

package cli

import (
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/audit"
	"github.com/forgeyard/forgeyard/roles/client"
)

func (a *app) auditCommand() *cobra.Command {
	var actor, action, target string
	var since time.Duration
	var limit int
	var before int64
	list := &cobra.Command{
		Use: "list", Short: "List administrative actions, newest first, including refused ones", Args: noArguments,
		Example: "  forgeyard audit list --since 24h\n  forgeyard audit list --action cluster.remove -o json",
		RunE: func(c *cobra.Command, _ []string) error {
			from, err := sinceTime(since, limit)
			if err != nil {
				return err
			}
			l, err := call1(c.Context(), a, (*client.Client).Audit, client.AuditFilter{Actor: actor, Action: action, Target: target, Since: from, Before: before, Limit: limit})
			if err != nil {
				return err
			}
			return a.print(auditResult(l))
		},
	}
	f := list.Flags()
	f.StringVar(&actor, "actor", "", "only where the actor contains this")
	f.StringVar(&action, "action", "", "only where the action contains this")
	f.StringVar(&target, "target", "", "only where the target contains this")
	f.DurationVar(&since, "since", 0, "only this far back, such as 24h")
	f.IntVar(&limit, "limit", 50, "maximum number of entries, up to 1000")
	f.Int64Var(&before, "before", 0, "only entries below this number, for the next page")
	c := group(&cobra.Command{Use: "audit", Short: "See who did what to the fleet"})
	c.AddCommand(list)
	return c
}

func auditResult(l audit.List) result {
	var names []string
	for _, e := range l.Entries {
		names = append(names, fmt.Sprintf("audit/%d", e.Seq))
	}
	return result{doc: l, names: names, draw: func(p *painter) {
		var rows [][]cell
		for _, e := range l.Entries {
			seq, outcome := fmt.Sprint(e.Seq), p.warn(e.Outcome)
			if e.Seq == 0 {
				seq = "waiting"
			}
			if e.Outcome == "accepted" {
				outcome = p.good(e.Outcome)
			}
			row := append(cells(seq, stamp(e.At), e.Actor, e.Action, e.Target), outcome)
			rows = append(rows, append(row, cells(e.Detail, e.Node, fmt.Sprint(uint64(e.Epoch)))...))
		}
		p.tableKeeping([]string{"TARGET", "DETAIL"}, []column{
			{head: "SEQ", drop: 3}, {head: "TIME"}, {head: "ACTOR"}, {head: "ACTION"}, {head: "TARGET", drop: 1}, {head: "OUTCOME"}, {head: "DETAIL", drop: 2},
			{head: "NODE", wide: true}, {head: "EPOCH", wide: true},
		}, rows)
		if l.Incomplete != "" {
			p.prose("note: %s", l.Incomplete)
		}
		if l.Next != 0 {
			p.prose("more: add --before %d", l.Next)
		}
	}}
}
