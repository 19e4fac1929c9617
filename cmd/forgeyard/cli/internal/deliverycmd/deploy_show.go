// This file implements forgeyard deploy status, list and receipt.

package deliverycmd

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/deploy/model"
)

func (a *app) deployStatusCommand() *cobra.Command {
	return &cobra.Command{
		Use: "status", Short: "Show the live revision, and what each daemon runs", Args: shell.NoArguments,
		RunE: func(c *cobra.Command, _ []string) error {
			d, views, err := shell.CallBest(c.Context(), a.App, (*client.Client).DeployStatus)
			if err != nil {
				return err
			}
			var names []string
			if d.Live != nil {
				names = []string{"deploy/" + d.Live.ID}
			}
			return a.Print(shell.Result{Doc: d, Names: names, Draw: func(p *shell.Painter) { drawDeployStatus(p, d) }}.With(views))
		},
	}
}

func drawDeployStatus(p *shell.Painter, d model.StatusDocument) {
	if t := d.Live; t == nil {
		p.Line("live         nothing was deployed yet")
	} else {
		p.Line("live         revision %s, since %s", t.Revision.Short(), shell.Stamp(t.Receipt.CompletedAt))
		p.Hanging(13, "modules      %s", listOrNone(t.Modules))
	}
	if d.Coordinator == "" {
		p.Line("coordinator  %s", p.Warn("none"))
	} else {
		p.Line("coordinator  %s, epoch %d", d.Coordinator, d.Epoch)
	}
	if t := d.Image; t != nil {
		p.Line("image        %s, since %s", t.Image.Short(), shell.Stamp(t.Receipt.CompletedAt))
	}
	if t := d.Pending; t != nil && t.Image != "" {
		p.Line("in flight    %s, image %s, requested %s", t.ID, t.Image.Short(), shell.Stamp(t.RequestedAt))
		if n := len(t.RollingSteps); n > 0 {
			p.Line("             %s: %s", t.RollingSteps[n-1].Name, stepText(t.RollingSteps[n-1]))
		}
		if t.Waiting != "" {
			p.Hanging(13, "%s      %s", p.Warn("waiting"), t.Waiting)
		}
		if t.PausedBy != "" {
			p.Hanging(13, "             paused by %s; continue with: forgeyard deploy resume", t.PausedBy)
		}
	} else if t != nil {
		p.Line("in flight    %s, revision %s, requested %s", t.ID, t.Revision.Short(), shell.Stamp(t.RequestedAt))
		if at := t.Deployment; at != nil {
			p.Line("             phase %s under epoch %d; fails by itself at %s", string(at.Phase), at.Epoch, shell.Stamp(at.ExpiresAt))
		}
		p.Line("             stop it with: forgeyard deploy abort")
	}
	if d.Warning != "" {
		p.Hanging(13, "%s      %s", p.Warn("warning"), d.Warning)
	}
	var rows [][]shell.Cell
	var reasons [][2]string
	for _, n := range d.Nodes {
		r := n.Report
		switch {
		case r == nil:
			rows = append(rows, append(shell.Cells(n.Name, "-", "-", "-"), p.Bad("unknown")))
			reasons = append(reasons, [2]string{n.Name, n.Error})
			continue
		case !r.Ready:
			reasons = append(reasons, [2]string{n.Name, r.Reason})
		}
		ready := p.Good("yes")
		if !r.Ready {
			ready = p.Bad("no")
		}
		rows = append(rows, append(shell.Cells(n.Name, r.Revision.Short(), string(r.Convergence), cmp.Or(string(r.Transaction), "-")), ready))
	}
	p.Line("")
	p.Table([]shell.Column{{Head: "NODE"}, {Head: "REVISION"}, {Head: "CONVERGENCE", Drop: 1}, {Head: "TRANSACTION", Drop: 2}, {Head: "READY"}}, rows)
	for _, r := range reasons {
		p.Hanging(2, "%s: %s", r[0], r[1])
	}
	drawImages(p, d)
}

func (a *app) listDeployments(ctx context.Context, limit int, after string) (d model.ListDocument, err error) {
	return shell.Call1(ctx, a.App, (*client.Client).Deployments, shell.Page(limit, after))
}

func (a *app) deployListCommand() *cobra.Command {
	var limit int
	var after string
	c := &cobra.Command{
		Use: "list", Short: "List deployments, newest first", Args: shell.NoArguments,
		RunE: func(c *cobra.Command, _ []string) error {
			d, err := a.listDeployments(c.Context(), limit, after)
			if err != nil {
				return err
			}
			var names []string
			for _, t := range d.Targets {
				names = append(names, "deploy/"+t.ID)
			}
			return a.Print(shell.Result{Doc: d, Names: names, Draw: func(p *shell.Painter) { drawDeployments(p, d) }})
		},
	}
	c.Flags().IntVar(&limit, "limit", 20, "maximum number of deployments to show, up to 200")
	c.Flags().StringVar(&after, "after", "", "show the next page; the previous page's last line gives the value")
	return c
}

func drawDeployments(p *shell.Painter, d model.ListDocument) {
	if len(d.Targets) == 0 {
		p.Line("no deployments; start one with: forgeyard deploy apply BUNDLE")
		return
	}
	var rows [][]shell.Cell
	for _, t := range d.Targets {
		note := string(t.Code)
		if t.Forced {
			note = cmp.Or(note, "forced rollback")
		} else if t.Rollback {
			note = cmp.Or(note, "rollback")
		} else if t.Image != "" {
			note = strings.TrimSpace("image " + t.Image.Short() + " " + note)
		}
		rows = append(rows, append([]shell.Cell{shell.Plain(t.ID), deployState(p, t.State)},
			shell.Cells(t.Revision.Short(), cmp.Or(note, "-"), shell.Stamp(t.RequestedAt), shell.Count(len(t.Modules)),
				t.RequestedBy, fmt.Sprintf("%.12s", cmp.Or(t.SourceSHA, "-")))...))
	}
	p.Table([]shell.Column{
		{Head: "DEPLOYMENT"}, {Head: "STATE"}, {Head: "REVISION"}, {Head: "NOTE", Drop: 1}, {Head: "REQUESTED", Drop: 2}, {Head: "MODULES", Drop: 3},
		{Head: "BY", Wide: true}, {Head: "SOURCE", Wide: true},
	}, rows)
	if d.Next != "" {
		p.Line("more: forgeyard deploy list --after %s", d.Next)
	}
}

func deployState(p *shell.Painter, s model.State) shell.Cell {
	switch s {
	case model.Live:
		return p.Good(string(s))
	case model.Failed, model.Reverted, model.Refused:
		return p.Bad(string(s))
	}
	return p.Warn(string(s))
}

func (a *app) deployReceiptCommand() *cobra.Command {
	return &cobra.Command{
		Use: "receipt [DEPLOYMENT]", Short: "Show how a deployment ended on each node", Args: shell.Args(0, 1, "[DEPLOYMENT]"),
		Long: "Show a deployment with its immutable receipt; by default the newest one. One that was refused before any change has no receipt, only its cause.",
		RunE: func(c *cobra.Command, given []string) error {
			if len(given) == 0 {
				newest, err := a.listDeployments(c.Context(), 1, "")
				if err != nil {
					return err
				}
				if len(newest.Targets) == 0 {
					return access.ErrNotFound.Because("nothing was deployed yet").Hinted("start with: forgeyard deploy apply BUNDLE")
				}
				given = []string{newest.Targets[0].ID}
			}
			d, err := shell.Call1(c.Context(), a.App, (*client.Client).Deployment, given[0])
			if err != nil {
				return err
			}
			return a.Print(targetResult(d))
		},
	}
}

func targetResult(d model.TargetDocument) shell.Result {
	return shell.Result{Doc: d, Names: []string{"deploy/" + d.ID}, Draw: func(p *shell.Painter) {
		p.Line("deployment %s: %s", d.ID, deployState(p, d.State))
		if d.Image != "" {
			p.Line("  image      %s", d.Image.Short())
		} else {
			p.Line("  revision   %s", d.Revision.Short())
		}
		if d.Revision != "" {
			p.Hanging(13, "  source     %s at %.12s", d.Repository, d.SourceSHA)
		}
		p.Line("  requested  %s by %s", shell.Stamp(d.RequestedAt), d.RequestedBy)
		if d.Cause != "" {
			p.Hanging(13, "  cause      %s: %s", cmp.Or(string(d.Code), string(d.State)), d.Cause)
		}
		if d.Image != "" {
			drawRolling(p, d.Target)
		} else if d.Receipt != nil {
			drawReceipt(p, *d.Receipt)
		}
	}}
}

func drawReceipt(p *shell.Painter, r model.Receipt) {
	p.Hanging(13, "  changed    %s", listOrNone(r.Changed))
	if r.Forced {
		p.Line("  forced     no node was asked; see them converge: forgeyard deploy status")
		return
	}
	p.Line("  canary     %s (%s)", string(r.Canary), r.ExpectedNodes[0].Name)
	if r.RollbackVerified != nil {
		p.Line("  rollback   verified on every node: %s", shell.YesNo(r.RollbackVerified))
	}
	took := shell.Span(r.CompletedAt.Sub(r.StartedAt).Milliseconds()) + " from start to outcome"
	if r.PushToLiveMS != nil {
		took = shell.Span(*r.PushToLiveMS) + " from request to live, " + took
	}
	p.Hanging(13, "  took       %s", took)
	var rows [][]shell.Cell
	for _, n := range r.ExpectedNodes {
		rows = append(rows, shell.Cells(n.Name, cmp.Or(string(r.NodeOutcomes[n.Node]), "unknown"), n.Incarnation.String()))
	}
	p.Line("")
	p.Table([]shell.Column{{Head: "NODE"}, {Head: "OUTCOME"}, {Head: "INCARNATION", Wide: true}}, rows)
}
