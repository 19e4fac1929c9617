// forgeyard deploy status, list and receipt.

package cli

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/deploy"
)

func (a *app) deployStatusCommand() *cobra.Command {
	return &cobra.Command{
		Use: "status", Short: "Show the live revision, and what each daemon runs", Args: noArguments,
		RunE: func(c *cobra.Command, _ []string) error {
			d, views, err := callBest(c.Context(), a, (*client.Client).DeployStatus)
			if err != nil {
				return err
			}
			var names []string
			if d.Live != nil {
				names = []string{"deploy/" + d.Live.ID}
			}
			return a.print(result{doc: d, names: names, draw: func(p *painter) { drawDeployStatus(p, d) }}.with(views))
		},
	}
}

func drawDeployStatus(p *painter, d deploy.StatusDocument) {
	if t := d.Live; t == nil {
		p.line("live         nothing was deployed yet")
	} else {
		p.line("live         revision %s, since %s", t.Revision.Short(), stamp(t.Receipt.CompletedAt))
		p.hanging(13, "modules      %s", listOrNone(t.Modules))
	}
	if d.Coordinator == "" {
		p.line("coordinator  %s", p.warn("none"))
	} else {
		p.line("coordinator  %s, epoch %d", d.Coordinator, d.Epoch)
	}
	if t := d.Image; t != nil {
		p.line("image        %s, since %s", t.Image.Short(), stamp(t.Receipt.CompletedAt))
	}
	if t := d.Pending; t != nil && t.Image != "" {
		p.line("in flight    %s, image %s, requested %s", t.ID, t.Image.Short(), stamp(t.RequestedAt))
		if n := len(t.RollingSteps); n > 0 {
			p.line("             %s: %s", t.RollingSteps[n-1].Name, stepText(t.RollingSteps[n-1]))
		}
		if t.Waiting != "" {
			p.hanging(13, "%s      %s", p.warn("waiting"), t.Waiting)
		}
		if t.PausedBy != "" {
			p.hanging(13, "             paused by %s; continue with: forgeyard deploy resume", t.PausedBy)
		}
	} else if t != nil {
		p.line("in flight    %s, revision %s, requested %s", t.ID, t.Revision.Short(), stamp(t.RequestedAt))
		if at := t.Deployment; at != nil {
			p.line("             phase %s under epoch %d; fails by itself at %s", string(at.Phase), at.Epoch, stamp(at.ExpiresAt))
		}
		p.line("             stop it with: forgeyard deploy abort")
	}
	if d.Warning != "" {
		p.hanging(13, "%s      %s", p.warn("warning"), d.Warning)
	}
	var rows [][]cell
	var reasons [][2]string
	for _, n := range d.Nodes {
		r := n.Report
		switch {
		case r == nil:
			rows = append(rows, append(cells(n.Name, "-", "-", "-"), p.bad("unknown")))
			reasons = append(reasons, [2]string{n.Name, n.Error})
			continue
		case !r.Ready:
			reasons = append(reasons, [2]string{n.Name, r.Reason})
		}
		ready := p.good("yes")
		if !r.Ready {
			ready = p.bad("no")
		}
		rows = append(rows, append(cells(n.Name, r.Revision.Short(), string(r.Convergence), cmp.Or(string(r.Transaction), "-")), ready))
	}
	p.line("")
	p.table([]column{{head: "NODE"}, {head: "REVISION"}, {head: "CONVERGENCE", drop: 1}, {head: "TRANSACTION", drop: 2}, {head: "READY"}}, rows)
	for _, r := range reasons {
		p.hanging(2, "%s: %s", r[0], r[1])
	}
	drawImages(p, d)
}

func (a *app) listDeployments(ctx context.Context, limit int, after string) (d deploy.ListDocument, err error) {
	return call1(ctx, a, (*client.Client).Deployments, page(limit, after))
}

func (a *app) deployListCommand() *cobra.Command {
	var limit int
	var after string
	c := &cobra.Command{
		Use: "list", Short: "List deployments, newest first", Args: noArguments,
		RunE: func(c *cobra.Command, _ []string) error {
			d, err := a.listDeployments(c.Context(), limit, after)
			if err != nil {
				return err
			}
			var names []string
			for _, t := range d.Targets {
				names = append(names, "deploy/"+t.ID)
			}
			return a.print(result{doc: d, names: names, draw: func(p *painter) { drawDeployments(p, d) }})
		},
	}
	c.Flags().IntVar(&limit, "limit", 20, "most deployments to show, up to 200")
	c.Flags().StringVar(&after, "after", "", "continue an earlier listing, as its last line says")
	return c
}

func drawDeployments(p *painter, d deploy.ListDocument) {
	if len(d.Targets) == 0 {
		p.line("no deployments; start one with: forgeyard deploy apply BUNDLE")
		return
	}
	var rows [][]cell
	for _, t := range d.Targets {
		note := string(t.Code)
		if t.Forced {
			note = cmp.Or(note, "forced rollback")
		} else if t.Rollback {
			note = cmp.Or(note, "rollback")
		} else if t.Image != "" {
			note = strings.TrimSpace("image " + t.Image.Short() + " " + note)
		}
		rows = append(rows, append([]cell{plain(t.ID), deployState(p, t.State)},
			cells(t.Revision.Short(), cmp.Or(note, "-"), stamp(t.RequestedAt), count(len(t.Modules)), t.RequestedBy, fmt.Sprintf("%.12s", cmp.Or(t.SourceSHA, "-")))...))
	}
	p.table([]column{
		{head: "DEPLOYMENT"}, {head: "STATE"}, {head: "REVISION"}, {head: "NOTE", drop: 1}, {head: "REQUESTED", drop: 2}, {head: "MODULES", drop: 3},
		{head: "BY", wide: true}, {head: "SOURCE", wide: true},
	}, rows)
	if d.Next != "" {
		p.line("more: forgeyard deploy list --after %s", d.Next)
	}
}

func deployState(p *painter, s deploy.State) cell {
	switch s {
	case deploy.Live:
		return p.good(string(s))
	case deploy.Failed, deploy.Reverted, deploy.Refused:
		return p.bad(string(s))
	}
	return p.warn(string(s))
}

func (a *app) deployReceiptCommand() *cobra.Command {
	return &cobra.Command{
		Use: "receipt [DEPLOYMENT]", Short: "Show how a deployment ended on each node", Args: args(0, 1, "[DEPLOYMENT]"),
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
			d, err := call1(c.Context(), a, (*client.Client).Deployment, given[0])
			if err != nil {
				return err
			}
			return a.print(targetResult(d))
		},
	}
}

func targetResult(d deploy.TargetDocument) result {
	return result{doc: d, names: []string{"deploy/" + d.ID}, draw: func(p *painter) {
		p.line("deployment %s: %s", d.ID, deployState(p, d.State))
		if d.Image != "" {
			p.line("  image      %s", d.Image.Short())
		} else {
			p.line("  revision   %s", d.Revision.Short())
		}
		if d.Revision != "" {
			p.hanging(13, "  source     %s at %.12s", d.Repository, d.SourceSHA)
		}
		p.line("  requested  %s by %s", stamp(d.RequestedAt), d.RequestedBy)
		if d.Cause != "" {
			p.hanging(13, "  cause      %s: %s", cmp.Or(string(d.Code), string(d.State)), d.Cause)
		}
		if d.Image != "" {
			drawRolling(p, d.Target)
		} else if d.Receipt != nil {
			drawReceipt(p, *d.Receipt)
		}
	}}
}

func drawReceipt(p *painter, r deploy.Receipt) {
	p.hanging(13, "  changed    %s", listOrNone(r.Changed))
	if r.Forced {
		p.line("  forced     no node was asked; see them converge: forgeyard deploy status")
		return
	}
	p.line("  canary     %s (%s)", string(r.Canary), r.ExpectedNodes[0].Name)
	if r.RollbackVerified != nil {
		p.line("  rollback   verified on every node: %s", yesNo(r.RollbackVerified))
	}
	took := span(r.CompletedAt.Sub(r.StartedAt).Milliseconds()) + " from claim to decision"
	if r.PushToLiveMS != nil {
		took = span(*r.PushToLiveMS) + " from request to live, " + took
	}
	p.hanging(13, "  took       %s", took)
	var rows [][]cell
	for _, n := range r.ExpectedNodes {
		rows = append(rows, cells(n.Name, cmp.Or(string(r.NodeOutcomes[n.Node]), "unknown"), n.Incarnation.String()))
	}
	p.line("")
	p.table([]column{{head: "NODE"}, {head: "OUTCOME"}, {head: "INCARNATION", wide: true}}, rows)
}
