// This file implements forgeyard cluster why|whatif|can-stop|history: questions about the fleet that change nothing.

package clustercmd

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
)

func (a *app) clusterWhyCommand() *cobra.Command {
	return &cobra.Command{
		Use: "why role/ROLE", Short: "Explain why a role is active where it is, or why it is not", Args: shell.Args(1, 1, "role/ROLE"),
		Long:      "Check the quorum, grant, epoch, fence row and the role's actor in turn, and name the first that is wrong.",
		Example:   "  forgeyard cluster why role/scheduler\n  forgeyard cluster why role/ReleaseCoordinator -o json",
		ValidArgs: []string{"role/scheduler", "role/release", "role/deployment", "role/migration"},
		RunE: func(c *cobra.Command, given []string) error {
			w, err := shell.Call1(c.Context(), a.App, (*client.Client).WhyRole, given[0])
			if err != nil {
				return err
			}
			return a.Print(shell.Result{Doc: w, Names: []string{"role/" + w.Role.String()}, Draw: func(p *shell.Painter) { drawRoleWhy(p, w) }})
		},
	}
}

func drawRoleWhy(p *shell.Painter, w diagnosis.Why) {
	state := p.Good("active")
	if w.Unknown {
		state = p.Warn("not known to be active")
	} else if !w.Active {
		state = p.Bad("NOT active")
	}
	p.Line("role/%s is %s", w.Role.String(), state)
	marks := map[diagnosis.LinkState]shell.Cell{
		diagnosis.LinkOK: p.Good("ok  "), diagnosis.LinkBroken: p.Bad("FAIL"), diagnosis.LinkUnknown: p.Warn("?   "),
		diagnosis.LinkWaiting: shell.Plain("--  "),
	}
	for _, l := range w.Chain {
		p.Hanging(18, "  %s %-10s %s", marks[l.State], l.Name, l.Detail)
	}
	drawProvenance(p, w.Provenance)
	for _, f := range w.Findings {
		p.Hanging(7, "%s %s (%s)", severityCell(p, f.Severity), f.Summary, f.Code)
		drawRemedy(p, 7, f)
	}
	p.Prose("earlier owners: forgeyard cluster history --role %s", w.Role.String())
}

func (a *app) whatIfCommand() *cobra.Command {
	var lose []string
	c := &cobra.Command{
		Use: "whatif --lose MACHINE...", Short: "Show what would happen if machines were lost now",
		Long:    "Show what the loss would do to the quorum, PostgreSQL, the artifact store, each environment and deployments.",
		Example: "  forgeyard cluster whatif --lose node-b\n  forgeyard cluster whatif --lose node-b node-c",
		RunE: func(c *cobra.Command, more []string) error {
			if len(lose) == 0 {
				return shell.Usagef("for example: forgeyard cluster whatif --lose node-b", "name the nodes with --lose")
			}
			w, err := shell.Call1(c.Context(), a.App, (*client.Client).WhatIf, append(lose, more...))
			if err != nil {
				return err
			}
			return a.Print(shell.Result{Doc: w, Names: memberNames(w.Lose), Draw: func(p *shell.Painter) {
				p.Prose("Without %s:", strings.Join(w.Lose, " and "))
				for _, s := range w.Sentences() {
					p.Hanging(2, "  %s", s)
				}
				drawProvenance(p, w.Provenance)
			}})
		},
	}
	c.Flags().StringSliceVar(&lose, "lose", nil, "`machines` that are lost: daemons by name or id, hosts, or the address of PostgreSQL or the store")
	return c
}

func memberNames(members []string) (names []string) {
	for _, m := range members {
		names = append(names, "member/"+m)
	}
	return names
}

func (a *app) canStopCommand() *cobra.Command {
	return &cobra.Command{
		Use: "can-stop NODE...", Short: "Exit 0 if the nodes can be stopped now, 5 if not", Args: shell.Args(1, 64, "NODE..."),
		Long:    "Exit 0 if the quorum holds without the nodes, else 5. Drained voters count as stopped already. Use it to gate a rolling restart.",
		Example: "  forgeyard cluster can-stop node-b && systemctl restart forgeyard",
		RunE: func(c *cobra.Command, nodes []string) error {
			w, err := shell.Call1(c.Context(), a.App, (*client.Client).WhatIf, nodes)
			if err != nil {
				return err
			}
			err = a.Print(shell.Result{Doc: w, Names: memberNames(w.Lose), Draw: func(p *shell.Painter) {
				if !w.Allowed {
					p.Prose("%s: %s", p.Bad("no"), w.Reason)
					p.Prose("now: %s", w.Hint)
					return
				}
				p.Prose("%s: without %s, %d of %d voters are available and the quorum needs %d",
					p.Good("yes"), strings.Join(w.Lose, " and "), w.After.Available, w.After.Voters, w.After.Needed)
				if w.Effects.Outage() {
					p.Prose("%s: stopping the whole machine causes an outage; see: forgeyard cluster whatif --lose %s",
						p.Warn("note"), strings.Join(w.Lose, " "))
				}
			}})
			if err == nil && !w.Allowed {
				return shell.Verdict{Code: shell.ExitRefused}
			}
			return err
		},
	}
}

func (a *app) clusterHistoryCommand() *cobra.Command {
	var role, subject string
	var since string
	var limit int
	c := &cobra.Command{
		Use: "history", Short: "Show who led and who owned each role, with reasons", Args: shell.NoArguments,
		Example: "  forgeyard cluster history --since 1h\n  forgeyard cluster history --role scheduler\n  forgeyard cluster history --subject leader",
		RunE: func(c *cobra.Command, _ []string) error {
			from, err := shell.SinceTime(since, limit)
			if err != nil {
				return err
			}
			h, err := shell.Call1(c.Context(), a.App, (*client.Client).History, client.HistoryFilter{Subject: subject, Role: role, Since: from, Limit: limit})
			if err != nil {
				return err
			}
			var names []string
			var rows [][]shell.Cell
			for _, x := range h.Changes {
				epoch, lasted := "", ""
				if x.Epoch > 0 {
					epoch = fmt.Sprint(uint64(x.Epoch))
				}
				if x.DurationMS >= 0 {
					lasted = shell.Span(x.DurationMS)
				}
				names, rows = append(names, x.Subject), append(rows, shell.Cells(shell.Stamp(x.At), epoch, x.Subject, x.From, x.To, lasted, x.Actor, x.Reason))
			}
			return a.Print(shell.Result{Doc: h, Names: names, Draw: func(p *shell.Painter) {
				p.TableKeeping([]string{"REASON"}, []shell.Column{
					{Head: "TIME"}, {Head: "EPOCH", Drop: 2}, {Head: "SUBJECT"}, {Head: "FROM", Drop: 4}, {Head: "TO"}, {Head: "LASTED", Drop: 3},
					{Head: "ACTOR", Drop: 5}, {Head: "REASON", Drop: 6},
				}, rows)
				if h.Incomplete != "" {
					p.Prose("note: %s", h.Incomplete)
				}
				drawProvenance(p, h.Provenance)
			}})
		},
	}
	f := c.Flags()
	f.StringVar(&role, "role", "", "only this role, such as scheduler")
	f.StringVar(&subject, "subject", "", "only subjects with this prefix: leader, role/, member/, maintenance, operation/, operator")
	f.StringVar(&since, "since", "", "only from this `time` on, such as 2h or 'yesterday 14:00'")
	f.IntVar(&limit, "limit", 50, "maximum number of lines")
	return c
}
