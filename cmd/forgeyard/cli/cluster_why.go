// forgeyard cluster why|whatif|can-stop|history: questions about the fleet that change nothing.

package cli

import (
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/doctor"
	"github.com/forgeyard/forgeyard/roles/client"
)

func (a *app) clusterWhyCommand() *cobra.Command {
	return &cobra.Command{
		Use: "why role/ROLE", Short: "Explain why a role is active where it is, or why it is not", Args: args(1, 1, "role/ROLE"),
		Long:      "Check the quorum, grant, epoch, fence row and the role's actor in turn, and name the first that is wrong.",
		Example:   "  forgeyard cluster why role/scheduler\n  forgeyard cluster why role/ReleaseCoordinator -o json",
		ValidArgs: []string{"role/scheduler", "role/release", "role/deployment", "role/migration"},
		RunE: func(c *cobra.Command, given []string) error {
			w, err := call1(c.Context(), a, (*client.Client).WhyRole, given[0])
			if err != nil {
				return err
			}
			return a.print(result{doc: w, names: []string{"role/" + w.Role.String()}, draw: func(p *painter) { p.roleWhy(w) }})
		},
	}
}

func (p *painter) roleWhy(w doctor.Why) {
	state := p.good("active")
	if !w.Active {
		state = p.bad("NOT active")
	}
	p.line("role/%s is %s", w.Role.String(), state)
	marks := map[doctor.LinkState]cell{
		doctor.LinkOK: p.good("ok  "), doctor.LinkBroken: p.bad("FAIL"), doctor.LinkUnknown: p.warn("?   "), doctor.LinkWaiting: plain("--  "),
	}
	for _, l := range w.Chain {
		p.hanging(18, "  %s %-10s %s", marks[l.State], l.Name, l.Detail)
	}
	p.provenance(w.Provenance)
	for _, f := range w.Findings {
		p.hanging(7, "%s %s (%s)", p.severity(f.Severity), f.Summary, f.Code)
		p.remedy(7, f)
	}
	p.prose("earlier owners: forgeyard cluster history --role %s", w.Role.String())
}

func (a *app) whatIfCommand() *cobra.Command {
	var lose []string
	c := &cobra.Command{
		Use: "whatif --lose NODE...", Short: "Show what would happen if nodes were lost now",
		Example: "  forgeyard cluster whatif --lose node-b\n  forgeyard cluster whatif --lose node-b node-c",
		RunE: func(c *cobra.Command, more []string) error {
			if len(lose) == 0 {
				return usagef("for example: forgeyard cluster whatif --lose node-b", "name the nodes with --lose")
			}
			w, err := call1(c.Context(), a, (*client.Client).WhatIf, append(lose, more...))
			if err != nil {
				return err
			}
			return a.print(result{doc: w, names: memberNames(w.Lose), draw: func(p *painter) {
				p.prose("Without %s:", strings.Join(w.Lose, " and "))
				for _, s := range w.Sentences() {
					p.hanging(2, "  %s", s)
				}
				p.provenance(w.Provenance)
			}})
		},
	}
	c.Flags().StringSliceVar(&lose, "lose", nil, "`nodes` that are lost, by name or id")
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
		Use: "can-stop NODE...", Short: "Exit 0 if the nodes can be stopped now, 5 if not", Args: args(1, 64, "NODE..."),
		Long:    "Exit 0 if the quorum holds without the nodes, else 5. Drained voters count as stopped already. Use it to gate a rolling restart.",
		Example: "  forgeyard cluster can-stop node-b && systemctl restart forgeyard",
		RunE: func(c *cobra.Command, nodes []string) error {
			w, err := call1(c.Context(), a, (*client.Client).WhatIf, nodes)
			if err != nil {
				return err
			}
			err = a.print(result{doc: w, names: memberNames(w.Lose), draw: func(p *painter) {
				if !w.Allowed {
					p.prose("%s: %s", p.bad("no"), w.Reason)
					p.prose("now: %s", w.Hint)
					return
				}
				p.prose("%s: without %s, %d of %d voters are available and the quorum needs %d",
					p.good("yes"), strings.Join(w.Lose, " and "), w.After.Available, w.After.Voters, w.After.Needed)
			}})
			if err == nil && !w.Allowed {
				return verdict{ExitRefused}
			}
			return err
		},
	}
}

func (a *app) clusterHistoryCommand() *cobra.Command {
	var role, subject string
	var since time.Duration
	var limit int
	c := &cobra.Command{
		Use: "history", Short: "Show who led and who owned each role, with reasons", Args: noArguments,
		Example: "  forgeyard cluster history --since 1h\n  forgeyard cluster history --role scheduler\n  forgeyard cluster history --subject leader",
		RunE: func(c *cobra.Command, _ []string) error {
			from, err := sinceTime(since, limit)
			if err != nil {
				return err
			}
			h, err := call1(c.Context(), a, (*client.Client).History, client.HistoryFilter{Subject: subject, Role: role, Since: from, Limit: limit})
			if err != nil {
				return err
			}
			var names []string
			var rows [][]cell
			for _, x := range h.Changes {
				epoch, lasted := "", ""
				if x.Epoch > 0 {
					epoch = fmt.Sprint(uint64(x.Epoch))
				}
				if x.DurationMS >= 0 {
					lasted = span(x.DurationMS)
				}
				names, rows = append(names, x.Subject), append(rows, cells(stamp(x.At), epoch, x.Subject, x.From, x.To, lasted, x.Actor, x.Reason))
			}
			return a.print(result{doc: h, names: names, draw: func(p *painter) {
				p.tableKeeping([]string{"REASON"}, []column{
					{head: "TIME"}, {head: "EPOCH", drop: 2}, {head: "SUBJECT"}, {head: "FROM", drop: 4}, {head: "TO"}, {head: "LASTED", drop: 3},
					{head: "ACTOR", drop: 5}, {head: "REASON", drop: 6},
				}, rows)
				if h.Incomplete != "" {
					p.prose("note: %s", h.Incomplete)
				}
				p.provenance(h.Provenance)
			}})
		},
	}
	f := c.Flags()
	f.StringVar(&role, "role", "", "only this role, such as scheduler")
	f.StringVar(&subject, "subject", "", "only subjects with this prefix: leader, role/, member/, maintenance, operation/, operator")
	f.DurationVar(&since, "since", 0, "only this far back, such as 2h")
	f.IntVar(&limit, "limit", 50, "maximum number of lines")
	return c
}
