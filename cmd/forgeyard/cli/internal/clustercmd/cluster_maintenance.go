// This file implements forgeyard cluster maintenance|activate|trust.

package clustercmd

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/client"
)

// maintenanceState is a maintenance state with its name on the command line.
type maintenanceState struct {
	state fsm.Maintenance
	word  string
}

func (s maintenanceState) effect() string { return health.MaintenanceEffect(s.state) }

func maintenanceStates() []maintenanceState {
	return []maintenanceState{
		{fsm.Normal, "normal"},
		{fsm.NoScheduling, "no-scheduling"},
		{fsm.NoReleasePromotion, "no-release-promotion"},
		{fsm.ReadOnly, "read-only"},
		{fsm.FullMaintenance, "full"},
	}
}

// parseMaintenance parses a maintenance state by its command-line name or its API name, ignoring case.
func parseMaintenance(text string) (maintenanceState, error) {
	same := func(s string) bool {
		return strings.EqualFold(strings.ReplaceAll(s, "-", ""), strings.NewReplacer("-", "", "_", "").Replace(text))
	}
	var words []string
	for _, s := range maintenanceStates() {
		if same(s.word) || same(s.state.String()) || s.state == fsm.Normal && same("off") {
			return s, nil
		}
		words = append(words, s.word)
	}
	return maintenanceState{}, shell.Usagef("choose one of "+strings.Join(words, ", "), "unknown maintenance state %q", text)
}

func (a *app) maintenanceCommand() *cobra.Command {
	var req model.MaintenanceRequest
	var duration time.Duration
	var yes bool
	c := &cobra.Command{
		Use: "maintenance [STATE]", Short: "Show or set the maintenance state", Args: shell.Args(0, 1, "[STATE]"),
		Long:    "Show or set the maintenance state of the whole cluster. Running jobs continue in every state.",
		Example: "  forgeyard cluster maintenance read-only --reason \"new disks\" --for 30m\n  forgeyard cluster maintenance normal",
		RunE: func(c *cobra.Command, given []string) error {
			if len(given) == 0 {
				if req.Reason != "" || duration != 0 {
					return shell.Usagef("for example: forgeyard cluster maintenance read-only --reason TEXT", "--reason and --for need a STATE")
				}
				return a.showMaintenance(c.Context())
			}
			want, err := parseMaintenance(given[0])
			switch {
			case err != nil:
				return err
			case want.state != fsm.Normal && strings.TrimSpace(req.Reason) == "":
				return shell.Usagef("for example --reason \"database upgrade\"", "%s needs --reason: other operators see it", want.word)
			case c.Flags().Changed("for") && (duration < time.Second || want.state == fsm.Normal):
				return shell.Usagef("for example: read-only --for 30m", "--for must be at least 1s, and cannot be used with the state normal")
			case duration > 0:
				req.For = duration.String()
			}
			req.State = want.state
			return a.setMaintenance(c.Context(), req, want, yes)
		},
	}
	for _, s := range maintenanceStates() {
		c.Long += fmt.Sprintf("\n\n%s: %s.", s.word, s.effect())
		c.ValidArgs = append(c.ValidArgs, s.word)
	}
	c.Flags().StringVar(&req.Reason, "reason", "", "the reason; required for every state but normal")
	c.Flags().DurationVar(&duration, "for", 0, "return to normal after this long")
	c.Flags().BoolVar(&req.DryRun, "dry-run", false, "show what would happen and change nothing")
	c.Flags().BoolVar(&yes, "yes", false, "do not ask")
	return c
}

func (a *app) showMaintenance(ctx context.Context) error {
	m, err := shell.Call(ctx, a.App, (*client.Client).Maintenance)
	if err != nil {
		return err
	}
	return a.Print(shell.Result{Doc: m, Names: []string{"maintenance/" + m.State.String()}, Draw: func(p *shell.Painter) { drawMaintenance(p, m) }})
}

func (a *app) setMaintenance(ctx context.Context, req model.MaintenanceRequest, want maintenanceState, yes bool) error {
	plan := req
	plan.DryRun = true
	change, err := shell.Call1(ctx, a.App, (*client.Client).SetMaintenance, plan)
	if err != nil {
		return err
	}
	if !req.DryRun {
		danger := fmt.Sprintf("the whole cluster goes from %s to %s: %s",
			change.Before.State, want.state, want.effect())
		if err := a.Confirm(ctx, yes || want.state == fsm.Normal, danger, "Go on?"); err != nil {
			return err
		}
		epoch := change.Before.Epoch
		req.ExpectedEpoch = &epoch
		if change, err = shell.Call1(ctx, a.App, (*client.Client).SetMaintenance, req); err != nil {
			return err
		}
	}
	return a.Print(shell.Result{Doc: change, Names: []string{"maintenance/" + want.state.String()}, Draw: func(p *shell.Painter) {
		p.Line("%smaintenance: %s -> %s", dryRunPrefix(req.DryRun), change.Before.State.String(), change.After.State.String())
		drawMaintenance(p, change.After)
	}})
}

func dryRunPrefix(dry bool) string {
	if dry {
		return "dry run: "
	}
	return ""
}

func drawMaintenance(p *shell.Painter, m model.Maintenance) {
	s, _ := parseMaintenance(m.State.String())
	p.Line("state   %s: %s", m.State.String(), s.effect())
	if m.Reason != "" {
		p.Line("reason  %s", m.Reason)
	}
	if !m.Since.IsZero() {
		p.Line("since   %s, set by %s", m.Since.Format(time.RFC3339), m.By)
	}
	if !m.Until.IsZero() {
		p.Line("until   %s (in %s)", m.Until.Format(time.RFC3339), shell.Span(max(0, time.Until(m.Until).Milliseconds())))
	} else if m.State != fsm.Normal {
		p.Line("until   it is ended: forgeyard cluster maintenance normal")
	}
}

func (a *app) activateCommand() *cobra.Command {
	var dry, yes bool
	c := &cobra.Command{
		Use: "activate", Short: "Activate the latest feature version after an upgrade", Args: shell.NoArguments,
		Long: "Activate the latest feature version once every member supports it. Older builds cannot run in the cluster\n" +
			"afterwards. A new cluster starts with the latest version; an upgraded one never activates by itself.",
		RunE: func(c *cobra.Command, _ []string) error {
			doc, err := shell.Call1(c.Context(), a.App, (*client.Client).Activate, model.ActivateRequest{DryRun: true})
			if err != nil {
				return err
			}
			if !dry && doc.Before != doc.After {
				danger := fmt.Sprintf("after feature version %d is active, no node can go back to a build that lacks it", doc.After)
				if err := a.Confirm(c.Context(), yes, danger, "Activate it?"); err != nil {
					return err
				}
				if doc, err = shell.Call1(c.Context(), a.App, (*client.Client).Activate, model.ActivateRequest{}); err != nil {
					return err
				}
			}
			return a.Print(activationResult(doc))
		},
	}
	c.Flags().BoolVar(&dry, "dry-run", false, "show what would happen and change nothing")
	c.Flags().BoolVar(&yes, "yes", false, "do not ask")
	return c
}

func activationResult(doc model.Activation) shell.Result {
	return shell.Result{Doc: doc, Names: []string{fmt.Sprintf("feature/%d", doc.After)}, Draw: func(p *shell.Painter) {
		var rows [][]shell.Cell
		for _, m := range doc.Members {
			rows = append(rows, shell.Cells(m.Name, cmp.Or(m.Build, "-"), fmt.Sprint(m.Supports)))
		}
		p.Table([]shell.Column{{Head: "NAME"}, {Head: "BUILD"}, {Head: "SUPPORTS UP TO"}}, rows)
		if doc.Before == doc.After {
			p.Line("feature version %d is active already; nothing was changed", doc.After)
			return
		}
		p.Line("%sfeature version: %d -> %d", dryRunPrefix(doc.DryRun), doc.Before, doc.After)
	}}
}

func (a *app) trustCommand() *cobra.Command {
	return &cobra.Command{
		Use: "trust NODE-ID", Short: "Let one node accept a leader that it has never heard of", Args: shell.Args(1, 1, "NODE-ID"),
		Long: "A node that was down while its voters were replaced cannot confirm the new leader, and logs FY-MEMBER-004.\n" +
			"Check on a healthy node that the id is a member's, then run this on the lagging node's administration socket.",
		Example: "  forgeyard cluster trust NODE-ID --endpoint unix:///path/to/admin.sock",
		RunE: func(c *cobra.Command, given []string) error {
			node, err := shell.UntilInterrupted(c.Context(), func() (fsm.NodeID, error) { return NodeID(given[0]) })
			if err != nil {
				return err
			}
			if names := a.EndpointNames(); len(names) != 1 || !strings.HasPrefix(names[0], "unix://") {
				return shell.Usagef("add --endpoint unix://PATH with the admin.socket of the node that logs FY-MEMBER-004",
					"cluster trust changes only one node, and must be run through its administration socket")
			}
			doc, err := shell.Call1(c.Context(), a.App, (*client.Client).Trust, model.TrustRequest{Node: node})
			if err != nil {
				return err
			}
			return a.Print(shell.Result{Doc: doc, Names: []string{"node/" + node.String()}, Draw: func(p *shell.Painter) {
				if doc.Already {
					p.Line("this node knows %s as a member; nothing was changed", node.String())
					return
				}
				p.Line("this node accepts Raft messages from %s for %s", node.String(), shell.Span(doc.Seconds*1000))
			}})
		},
	}
}
