// This file implements forgeyard env plan, history and receipt, and how a rollout is shown.

package servicecmd

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/deliverycmd"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/versionname"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func (a *app) envPlanCommand() *cobra.Command {
	var absent int
	c := &cobra.Command{
		Use: "plan ENV [VERSION]", Short: "Say what a deployment would change, and what would refuse it", Args: shell.Args(1, 2, "ENV [VERSION]"),
		RunE: withEnv(func(c *cobra.Command, name string, version []string) error {
			in := model.RolloutRequest{Version: shell.First(version)}
			if c.Flags().Changed("absent") {
				in.Absent = &absent
			}
			plan, err := shell.Call2(c.Context(), a.App, (*client.Client).PlanRollout, name, in)
			if err != nil {
				return err
			}
			err = a.Print(shell.Result{
				Doc: plan, Names: []string{"environment/" + plan.Environment}, Draw: func(p *shell.Painter) { drawRolloutPlan(p, plan) },
			})
			if err == nil && len(plan.Problems) > 0 {
				err = errNotLive.Because("the rollout would not start: %s", plan.Problems[0]).Hinted("nothing was changed")
			}
			return err
		}),
	}
	c.Flags().IntVar(&absent, "absent", 0, "the number of absent hosts that may be left out")
	return c
}

func drawRolloutPlan(p *shell.Painter, plan model.Plan) {
	p.Line("plan  %s  %s", plan.Environment, p.Names.Name(plan.Environment, plan.Version).String())
	facts := [][2]string{
		{"service", cmp.Or(string(plan.Protocol), string(plan.Service))}, {"hosts", strings.Join(plan.Hosts, ", ")},
		{"absent", strings.Join(plan.Absent, ", ")}, {"rollout", plan.Pace()},
	}
	if len(plan.Changes) == 0 && plan.Revision != "" {
		facts = append(facts, [2]string{"change", "none: this revision is live"})
	}
	for _, change := range plan.Changes {
		facts = append(facts, [2]string{"change", change})
	}
	for _, note := range plan.Notes {
		facts = append(facts, [2]string{"note", note})
	}
	for _, problem := range plan.Problems {
		facts = append(facts, [2]string{"problem", problem})
	}
	p.Labelled(facts)
}

func rolloutStateCell(p *shell.Painter, r model.Rollout) shell.Cell {
	switch {
	case r.VersionUndone:
		return p.Warn("migration undone")
	case r.Undone:
		return p.Warn("undone")
	case r.State == model.Live && r.Action == model.Stop:
		return shell.Plain("stopped")
	case r.State == model.Live:
		return p.Good(string(r.State))
	case r.State == model.Reverted, r.State == model.Failed, r.State == model.Refused:
		return p.Bad(string(r.State))
	case r.State.Final():
		return shell.Plain(string(r.State))
	}
	return p.Warn(string(r.State))
}

// versionWithCommit adds the commit to the name of a version that does not contain it already.
func versionWithCommit(name versionname.Name, commit string) string {
	switch short := fmt.Sprintf("%.7s", commit); {
	case strings.Contains(name.Version, short):
		return name.String()
	case name.Title == "":
		return name.Version + " (" + short + ")"
	default:
		return name.Title + " (" + name.Version + ", " + short + ")"
	}
}

// describeRollout returns a rollout's action, and the name of its version if it has one.
func describeRollout(names *versionname.Namer, r model.Rollout) string {
	return strings.TrimSpace(string(r.Action) + " " + names.Name(r.Environment, r.Version).String())
}

func rolloutTook(r model.Rollout) string {
	if r.FinishedAt == nil {
		return ""
	}
	return shell.Span(r.FinishedAt.Sub(r.RequestedAt).Milliseconds())
}

func (a *app) envHistoryCommand() *cobra.Command {
	var list shell.PageFlags
	c := &cobra.Command{
		Use: "history ENV", Short: "List an environment's rollouts, newest first", Args: shell.Args(1, 1, "ENV"),
		RunE: withEnv(func(c *cobra.Command, name string, _ []string) error {
			l, err := shell.Call2(c.Context(), a.App, (*client.Client).Rollouts, name, list.Page())
			if err != nil {
				return err
			}
			var names []string
			for _, r := range l.Rollouts {
				names = append(names, "rollout/"+r.ID)
			}
			return a.Print(shell.Result{Doc: l, Names: names, Draw: func(p *shell.Painter) {
				var rows [][]shell.Cell
				for _, r := range l.Rollouts {
					version := versionWithCommit(p.VersionCell(name, r.Version), r.Commit)
					rows = append(rows, append([]shell.Cell{shell.Plain(r.ID), rolloutStateCell(p, r)},
						shell.Cells(r.Purpose(), version, deliverycmd.Since(r.RequestedAt), rolloutTook(r),
							r.Requester(), r.Reason)...))
				}
				if rows == nil {
					p.Line("no rollouts yet")
					return
				}
				p.Table([]shell.Column{{Head: "ROLLOUT", Drop: 2}, {Head: "STATE"}, {Head: "ACTION"}, {Head: "VERSION"},
					{Head: "REQUESTED", Drop: 1}, {Head: "TOOK", Drop: 4},
					{Head: "BY", Drop: 3}, {Head: "REASON", Wide: true}}, rows)
				deliverycmd.DrawNextPage(p, l.Next)
			}})
		}),
	}
	list.Flags(c)
	return c
}

func (a *app) envReceiptCommand() *cobra.Command {
	return &cobra.Command{
		Use: "receipt ENV [ROLLOUT]", Short: "Show how a rollout ended; by default the last one", Args: shell.Args(1, 2, "ENV [ROLLOUT]"),
		RunE: withEnv(func(c *cobra.Command, name string, given []string) error {
			if len(given) == 0 {
				l, err := shell.Call2(c.Context(), a.App, (*client.Client).Rollouts, name, client.Page{})
				if err != nil {
					return err
				}
				i := slices.IndexFunc(l.Rollouts, func(r model.Rollout) bool { return r.State.Final() && r.State != model.Superseded })
				if i < 0 {
					return model.ErrState.Because("no rollout has finished yet").Hinted("see: forgeyard env status %s", c.Flags().Arg(0))
				}
				given = []string{l.Rollouts[i].ID}
			}
			r, err := shell.Call1(c.Context(), a.App, (*client.Client).Rollout, strings.TrimPrefix(given[0], "rollout/"))
			if err != nil {
				return err
			}
			return a.Print(rolloutResult(r))
		}),
	}
}

func rolloutResult(r model.Rollout) shell.Result {
	return shell.Result{Doc: r, Names: []string{"rollout/" + r.ID}, Draw: func(p *shell.Painter) {
		drawRolloutHeadline(p, r)
		facts := [][2]string{{"reason", r.Reason}, {"rollout", r.ID}, {"revision", fmt.Sprintf("%.12s", r.Revision)}, {"phase", string(r.Phase)},
			{"commit", r.Commit}, {"to", r.To}, {"snapshot", r.Snapshot},
			{"requested", shell.Stamp(r.RequestedAt) + " by " + r.Requester()}, {"took", rolloutTook(r)}}
		if len(r.Variables) > 0 {
			facts = append(facts, [2]string{"variables", strings.Join(r.Variables, ", ")})
		}
		facts = append(facts, effectsOf(p.Names, r)...)
		receipt := r.Receipt
		if receipt == nil {
			if !r.State.Final() {
				facts = append(facts, [2]string{"next", "forgeyard env status " + r.Environment + " --watch"})
			}
			p.Labelled(facts)
			return
		}
		facts = append(facts, [2]string{"warning", receipt.Warning}, [2]string{"image", receipt.Image})
		facts = append(facts, [2]string{"prior", p.Names.Name(r.Environment, receipt.PriorVersion).String()})
		p.Labelled(append(facts, [2]string{"epoch", strconv.FormatUint(receipt.Epoch, 10)}))
		var rows [][]shell.Cell
		for _, h := range receipt.Hosts {
			rows = append(rows, shell.Cells(h.Name, h.Outcome, h.Detail))
		}
		p.Line("")
		p.Table([]shell.Column{{Head: "HOST"}, {Head: "OUTCOME"}, {Head: "DETAIL", Drop: 1}}, rows)
		if len(receipt.Log) > 0 {
			p.Line("")
		}
		drawLastLines(p, receipt.Log)
	}}
}

func drawRolloutHeadline(p *shell.Painter, r model.Rollout) {
	p.Line("%s  %s  %s", rolloutStateCell(p, r), r.Environment, describeRollout(p.Names, r))
}

func drawLastLines(p *shell.Painter, lines []string) {
	if len(lines) > 0 {
		p.Line("the candidate's last lines:")
	}
	for _, line := range lines {
		p.LogLine("  ", line)
	}
}

// effectsOf returns what a rollout has done to secrets, volumes and backups.
func effectsOf(names *versionname.Namer, r model.Rollout) (facts [][2]string) {
	if len(r.SkippedSecrets) > 0 {
		facts = append(facts, [2]string{"secrets", "the newest value of " + strings.Join(r.SkippedSecrets, ", ") +
			" was skipped, because it has made a restart fail; see: forgeyard secret revert --help"})
	}
	for _, name := range r.DroppedVolumes {
		facts = append(facts, [2]string{"volume", "this version lacks " + name + ", whose files stay on the hosts but are neither served nor backed up"})
	}
	return append(facts, backupFacts(names, r)...)
}
