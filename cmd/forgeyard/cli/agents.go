// forgeyard agents: who runs jobs, and what an operator does to one.

package cli

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/runner"
)

func (a *app) agentsCommand() *cobra.Command {
	c := group(&cobra.Command{Use: "agents", Short: "List, drain and quarantine agents"})
	c.AddCommand(a.agentsListCommand(), a.agentShowCommand(), a.agentPoolCommand(),
		a.agentActCommand("drain", "Let an agent finish what it runs and give it nothing new", false, (*client.Client).DrainAgent),
		a.agentActCommand("undrain", "Let a drained agent take work again", false, (*client.Client).UndrainAgent),
		a.agentActCommand("quarantine", "Give an agent no jobs until it is released", true, (*client.Client).QuarantineAgent),
		a.agentActCommand("release", "Let an agent out of quarantine", false, (*client.Client).ReleaseAgent))
	return c
}

func (a *app) agentsListCommand() *cobra.Command {
	return &cobra.Command{
		Use: "list", Short: "List every agent that was ever seen", Args: noArguments,
		RunE: func(c *cobra.Command, _ []string) error {
			l, err := call(c.Context(), a, (*client.Client).Agents)
			if err != nil {
				return err
			}
			var names []string
			for _, x := range l.Agents {
				names = append(names, "agent/"+x.ID)
			}
			return a.print(result{doc: l, names: names, draw: func(p *painter) { p.agents(l.Agents, a.nodeNames(c.Context())) }})
		},
	}
}

// nodeNames are the names of the fleet's nodes by id; none when they cannot be read now.
func (a *app) nodeNames(ctx context.Context) map[string]string {
	names := map[string]string{}
	if l, err := call(ctx, a, (*client.Client).Members); err == nil {
		for _, m := range l.Members {
			names[m.Node.String()] = m.Name
		}
	}
	return names
}

// nodeName is a node's name for people, its id where that is all there is.
func (a *app) nodeName(ctx context.Context, id string) string {
	if id == "" || a.structured() || a.format == formatName {
		return id
	}
	return named(a.nodeNames(ctx), id)
}

func named(names map[string]string, id string) string {
	if name := names[id]; name != "" {
		return name
	}
	return id
}

func (p *painter) agents(agents []runner.AgentInfo, nodes map[string]string) {
	cols := []column{
		{head: "AGENT"}, {head: "STATE"}, {head: "BUSY"}, {head: "NODE", drop: 3}, {head: "LABELS", drop: 2}, {head: "LAST SEEN", drop: 4},
		{head: "REASON", drop: 1}, {head: "BUILD", wide: true}, {head: "UNACCEPTED", wide: true}, {head: "FIRST SEEN", wide: true}, {head: "SESSION", wide: true},
	}
	var rows [][]cell
	pools := slices.ContainsFunc(agents, func(x runner.AgentInfo) bool { return x.Pool != "" })
	if pools {
		cols = slices.Insert(cols, 2, column{head: "POOL"})
	}
	for _, x := range agents {
		row := append(cells(x.ID), p.agentState(x.State))
		if pools {
			row = append(row, plain(x.Pool))
		}
		rows = append(rows, append(row, cells(fmt.Sprintf("%d/%d", x.Held, x.Slots), named(nodes, x.Node), strings.Join(x.Labels, ", "), stamp(x.LastSeen),
			x.QuarantineReason, x.Build, fmt.Sprint(x.Unaccepted), stamp(x.FirstSeen), x.Session)...))
	}
	p.table(cols, rows)
}

func (p *painter) agentState(s runner.AgentState) cell {
	switch s {
	case runner.AgentReady:
		return p.good(string(s))
	case runner.AgentQuarantined, runner.AgentAway:
		return p.bad(string(s))
	}
	return p.warn(string(s))
}

func agentID(given string) string { return strings.TrimPrefix(given, "agent/") }

func (a *app) agentShowCommand() *cobra.Command {
	return &cobra.Command{
		Use: "show AGENT", Short: "Show an agent and what it runs", Args: args(1, 1, "AGENT"), ValidArgsFunction: a.completeAgent,
		RunE: func(c *cobra.Command, given []string) error {
			d, err := call1(c.Context(), a, (*client.Client).Agent, agentID(given[0]))
			if err != nil {
				return err
			}
			return a.print(result{doc: d, names: []string{"agent/" + d.ID}, draw: func(p *painter) { p.agent(d.AgentInfo, a.nodeName(c.Context(), d.Node)) }})
		},
	}
}

func (p *painter) agent(x runner.AgentInfo, node string) {
	p.line("%s  %s  %d of %d slots in use", p.agentState(x.State), x.ID, x.Held, x.Slots)
	facts := [][2]string{
		{"node", node}, {"pool", x.Pool}, {"labels", strings.Join(x.Labels, ", ")}, {"build", x.Build}, {"seen", stamp(x.LastSeen) + ", first " + stamp(x.FirstSeen)},
		{"drain", stampOr(x.DrainRequestedAt, "")}, {"quarantine", strings.TrimSpace(stampOr(x.QuarantinedAt, "") + "  " + x.QuarantineReason)},
	}
	if x.Unaccepted > 0 {
		facts = append(facts, [2]string{"unaccepted", fmt.Sprintf("%d %s in a row that it did not accept", x.Unaccepted, plural(x.Unaccepted, "lease"))})
	}
	p.labelled(facts)
	if len(x.Leases) == 0 {
		return
	}
	var rows [][]cell
	for _, l := range x.Leases {
		rows = append(rows, cells(l.Run, l.Job, fmt.Sprint(l.Attempt), stampOr(l.AcceptedAt, "not accepted yet"), stamp(l.ExpiresAt), l.Note, l.ID))
	}
	p.line("")
	p.table([]column{
		{head: "RUN"}, {head: "JOB"}, {head: "ATTEMPT", drop: 3}, {head: "ACCEPTED", drop: 2}, {head: "LEASE UNTIL", drop: 4}, {head: "NOTE", drop: 1}, {head: "LEASE", wide: true},
	}, rows)
}

// agentActCommand makes a command that changes an agent. Each may be repeated without harm.
func (a *app) agentActCommand(act, short string, needsReason bool, send method2[string, runner.AgentRequest, runner.AgentDocument]) *cobra.Command {
	var reason string
	use := "AGENT"
	if needsReason {
		use += " --reason TEXT"
	}
	c := &cobra.Command{
		Use: act + " " + use, Short: short, Args: args(1, 1, use), ValidArgsFunction: a.completeAgent,
		RunE: func(c *cobra.Command, given []string) error {
			if needsReason && reason == "" {
				return usagef("add --reason TEXT: who finds the agent idle will ask", "%s needs a reason", act)
			}
			d, err := call2(c.Context(), a, send, agentID(given[0]), runner.AgentRequest{Reason: reason})
			if err != nil {
				return err
			}
			return a.print(result{doc: d, names: []string{"agent/" + d.ID}, draw: func(p *painter) {
				p.line("agent %s is %s and runs %d %s", d.ID, p.agentState(d.State), d.Held, plural(d.Held, "job"))
				if act == "drain" && d.Held > 0 {
					p.line("next: forgeyard agents show %s", d.ID)
				}
			}})
		},
	}
	c.Flags().StringVar(&reason, "reason", "", "why, for the audit log")
	return c
}
