// This file implements forgeyard actors, which shows the running actors and loops of one daemon.

package clustercmd

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/client"
)

func (a *app) actorsCommand() *cobra.Command {
	var depth int
	var path string
	var tree bool
	c := &cobra.Command{
		Use: "actors", Short: "Show the actors of the daemon that answers", Args: shell.NoArguments,
		Long:    "Show the actors, loops and workers of the daemon that answers: what runs under which role and epoch, its mailbox and its restarts.",
		Example: "  forgeyard actors --tree\n  forgeyard actors --path roles/SchedulerLeader -o wide",
		RunE: func(c *cobra.Command, _ []string) error {
			f, err := shell.Call2(c.Context(), a.App, (*client.Client).Actors, path, depth)
			if err != nil {
				return err
			}
			return a.Print(actorsResult(f, tree, a.ownersElsewhere(c.Context(), f)))
		},
	}
	c.Flags().BoolVar(&tree, "tree", false, "draw a tree instead of a table")
	c.Flags().IntVar(&depth, "depth", -1, "levels below the root; -1 is all")
	c.Flags().StringVar(&path, "path", "", "show only this actor and its descendants")
	return c
}

// ownersElsewhere names the daemons that run the roles that are idle in the actor listing f. That takes a request for
// the cluster's status. It returns nil if no role is idle, the output format is machine-readable, or the request fails.
func (a *app) ownersElsewhere(ctx context.Context, f model.Forest) []string {
	var idle []fsm.Role
	for _, i := range f.Actors {
		runsRole := func(x model.ActorInfo) bool { return x.Kind == model.KindRole && x.Role == i.Role }
		if i.Kind == model.KindRoleSupervisor && !slices.ContainsFunc(f.Actors, runsRole) {
			idle = append(idle, i.Role)
		}
	}
	if len(idle) == 0 || a.Structured() || a.Format == shell.FormatName {
		return nil
	}
	s, err := a.status(ctx)
	if err != nil {
		return nil
	}
	var hints []string
	for _, r := range s.RoleRows {
		switch {
		case !slices.Contains(idle, r.Role) || r.Owner == f.Node: // Give no hint if this daemon owns the role. Its actors may just be hidden by --depth.
		case r.Owner.IsZero():
			hints = append(hints, fmt.Sprintf("no member runs %s; why: forgeyard cluster roles", r.Role))
		default:
			hints = append(hints, fmt.Sprintf("%s runs on %s; ask it: forgeyard actors --endpoint %s", r.Role, r.OwnerName, a.addressOf(r.OwnerName)))
		}
	}
	return hints
}

// addressOf returns a placeholder for a member's API address, which the fleet does not publish.
func (a *app) addressOf(member string) string {
	if all := a.EndpointNames(); len(all) > 1 {
		return "ADDRESS, one of " + strings.Join(all, ", ")
	}
	return "ADDRESS, the API or admin socket of " + member
}

func actorsResult(f model.Forest, tree bool, hints []string) shell.Result {
	var names []string
	for _, i := range f.Actors {
		names = append(names, "actor/"+i.Path)
	}
	return shell.Result{Doc: f, Names: names, Draw: func(p *shell.Painter) {
		if tree {
			drawActorTree(p, f)
		} else {
			drawActorTable(p, f)
		}
		p.Prose("as seen by %s, read: local; %d %s, %d dead letters, %d unhandled", f.NodeName, len(f.Actors),
			shell.Entries(len(f.Actors)), f.DeadLetters, f.Unhandled)
		for _, h := range hints {
			p.Prose("now: %s", h)
		}
	}}
}

func drawActorTable(p *shell.Painter, f model.Forest) {
	cols := []shell.Column{
		{Head: "PATH"}, {Head: "KIND", Drop: 3}, {Head: "EPOCH"}, {Head: "GUARD"}, {Head: "STATE", Drop: 4}, {Head: "MAILBOX"},
		{Head: "OLDEST", Drop: 2}, {Head: "RESTARTS"}, {Head: "LAST FAILURE", Drop: 1}, {Head: "MESSAGES", Wide: true},
		{Head: "STARTED", Wide: true}, {Head: "LAST SCAN", Wide: true},
	}
	var rows [][]shell.Cell
	for _, i := range f.Actors {
		row := shell.Cells(i.Path, string(i.Kind), epochText(i), guardText(i), i.State, fmt.Sprint(i.MailboxDepth))
		row = append(row, shell.Cells(shell.Span(i.OldestMessageAge.Milliseconds()), fmt.Sprint(i.Restarts), i.LastFailure,
			fmt.Sprint(i.Messages), i.StartedAt.UTC().Format("2006-01-02T15:04:05Z"), strings.TrimSpace(i.LastScan.Result))...)
		rows = append(rows, row)
	}
	p.Table(cols, rows)
}

func epochText(i model.ActorInfo) string {
	if i.Epoch == 0 {
		return ""
	}
	return fmt.Sprint(uint64(i.Epoch))
}

func guardText(i model.ActorInfo) string {
	if i.GuardState == cluster.GuardNone {
		return ""
	}
	return i.GuardState.String()
}
