// This file implements the subcommands drain, undrain, remove and transfer-leader of `forgeyard cluster`.
// Each shows its plan, asks for confirmation, makes the change, and prints the state before and after.

package clustercmd

import (
	"context"
	"fmt"
	"math"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
)

// operationCommands are the subcommands of cluster that change the fleet.
func (a *app) operationCommands() []*cobra.Command {
	return []*cobra.Command{
		a.drainCommand(), a.undrainCommand(), a.removeCommand(), a.transferCommand(),
		a.maintenanceCommand(), a.activateCommand(), a.trustCommand(),
	}
}

// fleetChange describes a command that changes a cluster member. Its texts are format strings that take the member's name.
type fleetChange struct {
	send                        shell.Method1[model.MemberRequest, model.Change]
	would, doing, done, already string
	next                        string // what to do afterwards; may be empty
	// confirm asks the user before the change, and may modify the request. If it is nil, no confirmation is needed.
	confirm func(context.Context, model.Change, *model.MemberRequest) error
	req     model.MemberRequest
}

func (a *app) changeCommand(c *cobra.Command, f *fleetChange) *cobra.Command {
	c.ValidArgsFunction = a.completeMember
	c.RunE = func(c *cobra.Command, given []string) error {
		if len(given) > 0 {
			f.req.Node = given[0]
		}
		return a.change(c.Context(), f)
	}
	c.Flags().BoolVar(&f.req.DryRun, "dry-run", false, "show what would happen and change nothing; exit 5 if it would be refused")
	c.Flags().StringVar(&f.req.Reason, "reason", "", "the reason, which is recorded in the audit log")
	return c
}

func (a *app) change(ctx context.Context, f *fleetChange) error {
	req := f.req
	req.DryRun = true
	plan, err := shell.Call1(ctx, a.App, f.send, req)
	if err != nil {
		return err
	}
	if f.req.DryRun {
		if err := a.Print(f.result(plan)); err != nil {
			return err
		}
		return plan.Verdict.Err()
	}
	req.DryRun, req.Node, req.ExpectedConfig = false, plan.Node.String(), plan.Config
	switch {
	case !plan.Verdict.Allowed:
		// The dry run was refused. Send the real request anyway, so that the refusal appears in the audit log. An impossible
		// configuration number makes it fail even if the change has become safe, because the user has not confirmed it.
		req.ExpectedConfig = math.MaxInt32
	case f.confirm != nil && !plan.Already:
		if err := f.confirm(ctx, plan, &req); err != nil {
			return err
		}
		if !a.Structured() {
			fmt.Fprintf(a.IO.Err, f.doing+" ...\n", shell.Clean(plan.Name))
		}
	}
	done, err := shell.Call1(ctx, a.App, f.send, req)
	if err != nil {
		return err
	}
	return a.Print(f.result(done))
}

func (f *fleetChange) result(c model.Change) shell.Result {
	return shell.Result{Doc: c, Names: []string{"member/" + c.Name}, Draw: func(p *shell.Painter) {
		switch {
		case c.Already:
			p.Line(f.already+"; nothing was changed", c.Name)
			drawWarnings(p, c.Verdict)
			return
		case c.DryRun && !c.Verdict.Allowed:
			p.Line("dry run: would refuse to "+f.would, c.Name)
		case c.DryRun:
			p.Line("dry run: would "+f.would, c.Name)
		default:
			p.Line(f.done+" in %s", c.Name, shell.Span(c.TookMS))
		}
		p.Table([]shell.Column{{Head: ""}, {Head: "VOTERS"}, {Head: "AVAILABLE"}, {Head: "QUORUM"}, {Head: "CAN LOSE"}}, [][]shell.Cell{
			quorumRow("before", c.Verdict.Before), quorumRow("after", c.Verdict.After),
		})
		if c.After.Leader == "" {
			p.Prose("moves: %s", whatMoves(c.Verdict))
		} else if rows := movedRows(c); rows != nil {
			p.Table([]shell.Column{{Head: "MOVED"}, {Head: "BEFORE"}, {Head: "AFTER"}}, rows)
		}
		drawWarnings(p, c.Verdict)
		if f.next != "" && !c.DryRun {
			p.Prose("next: "+f.next, c.Name)
		}
	}}
}

func drawWarnings(p *shell.Painter, v model.Verdict) {
	for _, w := range v.Warnings {
		p.Prose("warning: %s", w)
	}
}

func quorumRow(label string, q model.Quorum) []shell.Cell {
	return shell.Cells(label, shell.Count(q.Voters), shell.Count(q.Available), shell.Count(q.Needed), shell.Count(q.CanLose))
}

func whatMoves(v model.Verdict) string {
	var parts []string
	if v.LeaderMoves {
		parts = append(parts, "leadership")
	}
	for _, r := range v.RolesMove {
		parts = append(parts, r.String())
	}
	if parts == nil {
		return "nothing"
	}
	return strings.Join(parts, ", ")
}

func movedRows(c model.Change) (rows [][]shell.Cell) {
	if c.Before.Leader != c.After.Leader {
		rows = append(rows, shell.Cells("leadership", c.Before.Leader, c.After.Leader))
	}
	owner := func(o model.Owner) string {
		if o.Node == "" {
			return "vacant"
		}
		return fmt.Sprintf("%s, epoch %d", o.Node, o.Epoch)
	}
	for _, before := range c.Before.Roles {
		for _, after := range c.After.Roles {
			if before.Role == after.Role && owner(before) != owner(after) {
				rows = append(rows, shell.Cells(before.Role.String(), owner(before), owner(after)))
			}
		}
	}
	return rows
}

// consequence describes the effect of a planned change in one sentence, for the confirmation prompt.
func consequence(doing string, c model.Change) string {
	q := c.Verdict.After
	text := fmt.Sprintf(doing+" moves %s and leaves %d of %d voters available; the quorum needs %d", c.Name,
		whatMoves(c.Verdict), q.Available, q.Voters, q.Needed)
	return strings.Join(append([]string{text}, c.Verdict.Warnings...), "; ")
}

// askFirst makes a change require confirmation, by y or --yes.
func (a *app) askFirst(c *cobra.Command, f *fleetChange) *cobra.Command {
	yes := c.Flags().Bool("yes", false, "do not ask")
	f.confirm = func(ctx context.Context, plan model.Change, _ *model.MemberRequest) error {
		return a.Confirm(ctx, *yes, consequence(f.doing, plan), "Go on?")
	}
	return a.changeCommand(c, f)
}

func (a *app) drainCommand() *cobra.Command {
	return a.askFirst(&cobra.Command{
		Use: "drain NODE", Short: "Move leadership and roles off a node", Args: shell.Args(1, 1, "NODE"),
		Long: "Move leadership and roles off a node, so that it can be stopped. It keeps its vote and answers requests, but\n" +
			"reports unready. It stays drained through restarts until undrain. Exits 5 if the quorum cannot spare it.",
		Example: "  forgeyard cluster drain node-b --dry-run\n  forgeyard cluster drain node-b --yes --reason \"kernel update\"",
	}, &fleetChange{
		send: (*client.Client).DrainMember, would: "drain %s", doing: "draining %s", done: "drained %s", already: "%s is drained already",
		next: "stop it; when it is back: forgeyard cluster undrain %s",
	})
}

func (a *app) undrainCommand() *cobra.Command {
	c := &cobra.Command{
		Use: "undrain NODE", Short: "Let a drained node lead and own roles again", Args: shell.Args(1, 1, "NODE"),
		Long: "Let a drained node lead and own roles again. Nothing moves back by itself.",
	}
	c.Flags().Bool("yes", false, "has no effect, because undrain never asks for confirmation")
	return a.changeCommand(c, &fleetChange{send: (*client.Client).UndrainMember, would: "undrain %s", done: "undrained %s", already: "%s is not drained"})
}

func (a *app) transferCommand() *cobra.Command {
	return a.askFirst(&cobra.Command{
		Use: "transfer-leader [NODE]", Short: "Hand leadership and roles to another voter", Args: shell.Args(0, 1, "[NODE]"),
		Long:    "Hand leadership, and with it the roles, to NODE or to the most advanced healthy voter.",
		Example: "  forgeyard cluster transfer-leader --yes\n  forgeyard cluster transfer-leader node-c",
	}, &fleetChange{
		send: (*client.Client).TransferLeader, would: "transfer leadership to %s", doing: "transferring leadership to %s",
		done: "transferred leadership to %s", already: "%s is the leader already",
	})
}

func (a *app) removeCommand() *cobra.Command {
	f := &fleetChange{
		send: (*client.Client).RemoveMember, would: "remove %s", doing: "removing %s", done: "removed %s", already: "%s was removed before",
		next: "disable the service of %s; its daemon exits, and its id can never return",
	}
	f.confirm = func(ctx context.Context, plan model.Change, req *model.MemberRequest) (err error) {
		if req.Confirm == "" {
			req.Confirm, err = a.AskForName(ctx, consequence(f.doing, plan)+"; a removed node can never return", plan.Name)
		}
		return err
	}
	c := a.changeCommand(&cobra.Command{
		Use: "remove NODE", Short: "Remove a node from the cluster permanently", Args: shell.Args(1, 1, "NODE"),
		Long: "Drain a node and remove it. Its id and certificate never work again. This needs the administration socket or an\n" +
			"admin certificate, and the node's name typed again. Exits 5 if the quorum cannot spare it, with --force too.",
		Example: "  forgeyard cluster remove node-d --confirm node-d\n  forgeyard cluster remove node-c --force --confirm node-c",
		PreRun:  a.StepUp,
	}, f)
	c.Flags().BoolVar(&f.req.Force, "force", false, "the voter is lost and cannot be drained")
	c.Flags().StringVar(&f.req.Confirm, "confirm", "", "confirm with the node's `name` instead of typing it at the prompt")
	c.Flags().Bool("yes", false, "does not confirm a removal; use --confirm instead")
	return c
}

func (a *app) completeMember(c *cobra.Command, given []string, _ string) ([]cobra.Completion, cobra.ShellCompDirective) {
	var out []cobra.Completion
	if len(given) == 0 {
		s := shell.Suggest(c, a.App, (*client.Client).ClusterStatus)
		for _, m := range s.Members {
			out = append(out, cobra.CompletionWithDesc(shell.Clean(m.Name), m.State.String()+" "+m.Role.String()))
		}
	}
	return out, cobra.ShellCompDirectiveNoFileComp
}
