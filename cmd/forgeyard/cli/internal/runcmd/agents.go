// This file implements forgeyard agents, which lists and manages the agents.

package runcmd

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

func (a *app) agentsCommand() *cobra.Command {
	c := shell.Group(&cobra.Command{Use: "agents", Short: "List, drain, quarantine and remove agents"})
	c.AddCommand(a.agentTrustCommands()...)
	c.AddCommand(a.agentsListCommand(), a.agentShowCommand(), a.agentPoolCommand(),
		a.agentActCommand("drain", "Let an agent finish its jobs, and give it no new ones", false, (*client.Client).DrainAgent),
		a.agentActCommand("undrain", "Let a drained agent take work again", false, (*client.Client).UndrainAgent),
		a.agentActCommand("quarantine", "Give an agent no jobs until it is released", true, (*client.Client).QuarantineAgent),
		a.agentActCommand("release", "Release an agent from quarantine", false, (*client.Client).ReleaseAgent),
		a.agentActCommand("remove", "Forget a disconnected agent; it appears again if it connects", false, (*client.Client).RemoveAgent))
	return c
}

func (a *app) agentsListCommand() *cobra.Command {
	return &cobra.Command{
		Use: "list", Short: "List every agent that has connected and was not removed", Args: shell.NoArguments,
		RunE: func(c *cobra.Command, _ []string) error {
			l, err := shell.Call(c.Context(), a.App, (*client.Client).Agents)
			if err != nil {
				return err
			}
			var names []string
			for _, x := range l.Agents {
				names = append(names, "agent/"+x.ID)
			}
			return a.Print(shell.Result{Doc: l, Names: names, Draw: func(p *shell.Painter) { drawAgents(p, l.Agents, a.NodeNames(c.Context())) }})
		},
	}
}

func drawAgents(p *shell.Painter, agents []model.AgentInfo, nodes map[string]string) {
	cols := []shell.Column{
		{Head: "AGENT"}, {Head: "STATE"}, {Head: "BUSY"}, {Head: "NODE", Drop: 3}, {Head: "LABELS", Drop: 2}, {Head: "LAST SEEN", Drop: 4},
		{Head: "REASON", Drop: 1}, {Head: "BUILD", Wide: true}, {Head: "UNACCEPTED", Wide: true},
		{Head: "FIRST SEEN", Wide: true}, {Head: "SESSION", Wide: true},
	}
	var rows [][]shell.Cell
	pools := slices.ContainsFunc(agents, func(x model.AgentInfo) bool { return x.Pool != "" })
	if pools {
		cols = slices.Insert(cols, 2, shell.Column{Head: "POOL"})
	}
	trust := slices.ContainsFunc(agents, func(x model.AgentInfo) bool { return x.Trusted })
	if trust {
		cols = slices.Insert(cols, 2, shell.Column{Head: "TRUSTED"})
	}
	for _, x := range agents {
		row := append(shell.Cells(x.ID), agentStateCell(p, x.State))
		if trust {
			row = append(row, shell.Plain(shell.YesNo(&x.Trusted)))
		}
		if pools {
			row = append(row, shell.Plain(x.Pool))
		}
		rows = append(rows, append(row,
			shell.Cells(fmt.Sprintf("%d/%d", x.Held, x.Slots), shell.Named(nodes, x.Node), strings.Join(x.Labels, ", "), shell.Stamp(x.LastSeen),
				x.QuarantineReason, x.Build, fmt.Sprint(x.Unaccepted), shell.Stamp(x.FirstSeen), x.Session)...))
	}
	p.Table(cols, rows)
}

func agentStateCell(p *shell.Painter, s model.AgentState) shell.Cell {
	switch s {
	case model.AgentReady:
		return p.Good(string(s))
	case model.AgentQuarantined, model.AgentAway:
		return p.Bad(string(s))
	}
	return p.Warn(string(s))
}

func agentID(given string) string { return strings.TrimPrefix(given, "agent/") }

func (a *app) agentShowCommand() *cobra.Command {
	return &cobra.Command{
		Use: "show AGENT", Short: "Show an agent and what it runs", Args: shell.Args(1, 1, "AGENT"), ValidArgsFunction: a.completeAgent,
		RunE: func(c *cobra.Command, given []string) error {
			d, err := shell.Call1(c.Context(), a.App, (*client.Client).Agent, agentID(given[0]))
			if err != nil {
				return err
			}
			return a.Print(shell.Result{
				Doc: d, Names: []string{"agent/" + d.ID}, Draw: func(p *shell.Painter) { drawAgent(p, d.AgentInfo, a.NodeName(c.Context(), d.Node)) },
			})
		},
	}
}

func drawAgent(p *shell.Painter, x model.AgentInfo, node string) {
	p.Line("%s  %s  %d of %d slots in use", agentStateCell(p, x.State), x.ID, x.Held, x.Slots)
	facts := [][2]string{
		{"node", node}, {"pool", x.Pool}, {"trusted", map[bool]string{true: "yes, it gets stored secrets"}[x.Trusted]},
		{"labels", strings.Join(x.Labels, ", ")}, {"build", x.Build}, {"seen", shell.Stamp(x.LastSeen) + ", first " + shell.Stamp(x.FirstSeen)},
		{"drain", shell.StampOr(x.DrainRequestedAt, "")}, {"quarantine", strings.TrimSpace(shell.StampOr(x.QuarantinedAt, "") + "  " + x.QuarantineReason)},
	}
	if x.Unaccepted > 0 {
		facts = append(facts, [2]string{"unaccepted", fmt.Sprintf("%d %s in a row that it did not accept", x.Unaccepted, shell.Plural(x.Unaccepted, "lease"))})
	}
	p.Labelled(facts)
	if len(x.Leases) == 0 {
		return
	}
	var rows [][]shell.Cell
	for _, l := range x.Leases {
		rows = append(rows, shell.Cells(l.Run, l.Job, fmt.Sprint(l.Attempt), shell.StampOr(l.AcceptedAt, "not accepted yet"),
			shell.Stamp(l.ExpiresAt), l.Note, l.ID))
	}
	p.Line("")
	p.Table([]shell.Column{
		{Head: "RUN"}, {Head: "JOB"}, {Head: "ATTEMPT", Drop: 3}, {Head: "ACCEPTED", Drop: 2},
		{Head: "LEASE UNTIL", Drop: 4}, {Head: "NOTE", Drop: 1}, {Head: "LEASE", Wide: true},
	}, rows)
}

// agentActCommand makes a command that changes an agent. Each such request is idempotent.
func (a *app) agentActCommand(act, short string, needsReason bool, send shell.Method2[string, model.AgentRequest, model.AgentDocument]) *cobra.Command {
	var reason string
	use := "AGENT"
	if needsReason {
		use += " --reason TEXT"
	}
	c := &cobra.Command{
		Use: act + " " + use, Short: short, Args: shell.Args(1, 1, use), ValidArgsFunction: a.completeAgent,
		RunE: func(c *cobra.Command, given []string) error {
			if needsReason && reason == "" {
				return shell.Usagef("add --reason TEXT, so that others can see why the agent is idle", "%s needs a reason", act)
			}
			d, err := shell.Call2(c.Context(), a.App, send, agentID(given[0]), model.AgentRequest{Reason: reason})
			if err != nil {
				return err
			}
			return a.Print(shell.Result{Doc: d, Names: []string{"agent/" + d.ID}, Draw: func(p *shell.Painter) {
				if act == "remove" {
					p.Line("removed agent %s", d.ID)
					return
				}
				p.Line("agent %s is %s and runs %d %s", d.ID, agentStateCell(p, d.State), d.Held, shell.Plural(d.Held, "job"))
				if act == "drain" && d.Held > 0 {
					p.Line("next: forgeyard agents show %s", d.ID)
				}
			}})
		},
	}
	c.Flags().StringVar(&reason, "reason", "", "the reason, which is recorded in the audit log")
	return c
}
