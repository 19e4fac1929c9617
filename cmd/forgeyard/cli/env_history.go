// forgeyard env plan, history and receipt, and how a rollout is shown.

package cli

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func (a *app) envPlanCommand() *cobra.Command {
	var absent int
	c := &cobra.Command{
		Use: "plan ENV [VERSION]", Short: "Say what a deployment would change, and what would refuse it", Args: args(1, 2, "ENV [VERSION]"),
		RunE: withEnv(func(c *cobra.Command, name string, version []string) error {
			var leftOut *int
			if c.Flags().Changed("absent") {
				leftOut = &absent
			}
			plan, err := call3(c.Context(), a, (*client.Client).PlanRollout, name, first(version), leftOut)
			if err != nil {
				return err
			}
			err = a.print(result{doc: plan, names: []string{"environment/" + plan.Environment}, draw: func(p *painter) { p.rolloutPlan(plan) }})
			if err == nil && len(plan.Problems) > 0 {
				err = errNotLive.Because("the deployment would not begin: %s", plan.Problems[0]).Hinted("nothing was changed")
			}
			return err
		}),
	}
	c.Flags().IntVar(&absent, "absent", 0, "so many absent hosts may be left out")
	return c
}

func (p *painter) rolloutPlan(plan model.Plan) {
	p.line("plan  %s  %s", plan.Environment, plan.Version)
	how := "all at once"
	if n := plan.Policy.Canary; n > 0 {
		how = fmt.Sprintf("a canary of %d for %s, then batches of %d", n, plan.Policy.Soak, plan.Policy.BatchSize(len(plan.Hosts)))
	}
	facts := [][2]string{{"service", string(plan.Service)}, {"hosts", strings.Join(plan.Hosts, ", ")}, {"absent", strings.Join(plan.Absent, ", ")}, {"rollout", how}}
	if len(plan.Changes) == 0 && plan.Revision != "" {
		facts = append(facts, [2]string{"change", "none: this revision is live"})
	}
	for _, change := range plan.Changes {
		facts = append(facts, [2]string{"change", change})
	}
	for _, problem := range plan.Problems {
		facts = append(facts, [2]string{"problem", problem})
	}
	p.labelled(facts)
}

func rolloutSummary(r model.Rollout) string {
	return strings.TrimSpace(string(r.Action)+" "+r.Version) + ": " + cmp.Or(string(r.Phase), string(r.State))
}

func (p *painter) rolloutState(r model.Rollout) cell {
	switch {
	case r.Undone:
		return p.warn("undone")
	case r.State == model.Live && r.Action == model.Stop:
		return plain("stopped")
	case r.State == model.Live:
		return p.good(string(r.State))
	case r.State == model.Reverted, r.State == model.Failed, r.State == model.Refused:
		return p.bad(string(r.State))
	case r.State.Final():
		return plain(string(r.State))
	}
	return p.warn(string(r.State))
}

func rolloutTook(r model.Rollout) string {
	if r.FinishedAt == nil {
		return ""
	}
	return span(r.FinishedAt.Sub(r.RequestedAt).Milliseconds())
}

func (a *app) envHistoryCommand() *cobra.Command {
	var list pageFlags
	c := &cobra.Command{
		Use: "history ENV", Short: "List an environment's rollouts, newest first", Args: args(1, 1, "ENV"),
		RunE: withEnv(func(c *cobra.Command, name string, _ []string) error {
			l, err := call2(c.Context(), a, (*client.Client).Rollouts, name, list.page())
			if err != nil {
				return err
			}
			var names []string
			for _, r := range l.Rollouts {
				names = append(names, "rollout/"+r.ID)
			}
			return a.print(result{doc: l, names: names, draw: func(p *painter) {
				var rows [][]cell
				for _, r := range l.Rollouts {
					rows = append(rows, append([]cell{plain(r.ID), p.rolloutState(r)}, cells(string(r.Action), r.Version, since(r.RequestedAt), rolloutTook(r), r.RequestedBy, r.Reason)...))
				}
				if rows == nil {
					p.line("no rollouts yet")
					return
				}
				p.table([]column{{head: "ROLLOUT"}, {head: "STATE"}, {head: "ACTION"}, {head: "VERSION"}, {head: "REQUESTED", drop: 1}, {head: "TOOK", drop: 3},
					{head: "BY", drop: 2}, {head: "REASON", wide: true}}, rows)
				p.nextPage(l.Next)
			}})
		}),
	}
	list.flags(c)
	return c
}

func (a *app) envReceiptCommand() *cobra.Command {
	return &cobra.Command{
		Use: "receipt ENV [ROLLOUT]", Short: "Show how a rollout ended; by default the last one", Args: args(1, 2, "ENV [ROLLOUT]"),
		RunE: withEnv(func(c *cobra.Command, name string, given []string) error {
			if len(given) == 0 {
				l, err := call2(c.Context(), a, (*client.Client).Rollouts, name, client.Page{})
				if err != nil {
					return err
				}
				i := slices.IndexFunc(l.Rollouts, func(r model.Rollout) bool { return r.State.Final() && r.State != model.Superseded })
				if i < 0 {
					return model.ErrState.Because("no rollout has ended yet").Hinted("see: forgeyard env status %s", c.Flags().Arg(0))
				}
				given = []string{l.Rollouts[i].ID}
			}
			r, err := call1(c.Context(), a, (*client.Client).Rollout, strings.TrimPrefix(given[0], "rollout/"))
			if err != nil {
				return err
			}
			return a.print(rolloutResult(r))
		}),
	}
}

func rolloutResult(r model.Rollout) result {
	return result{doc: r, names: []string{"rollout/" + r.ID}, draw: func(p *painter) {
		p.line("%s  %s  %s %s", p.rolloutState(r), r.Environment, string(r.Action), r.Version)
		facts := [][2]string{{"reason", r.Reason}, {"rollout", r.ID}, {"revision", fmt.Sprintf("%.12s", r.Revision)}, {"phase", string(r.Phase)},
			{"requested", stamp(r.RequestedAt) + " by " + r.RequestedBy}, {"took", rolloutTook(r)}}
		receipt := r.Receipt
		if receipt == nil {
			if !r.State.Final() {
				facts = append(facts, [2]string{"next", "forgeyard env status " + r.Environment + " --watch"})
			}
			p.labelled(facts)
			return
		}
		p.labelled(append(facts, [2]string{"prior", receipt.PriorVersion}, [2]string{"epoch", strconv.FormatUint(receipt.Epoch, 10)}))
		var rows [][]cell
		for _, h := range receipt.Hosts {
			rows = append(rows, cells(h.Name, h.Outcome, h.Detail))
		}
		p.line("")
		p.table([]column{{head: "HOST"}, {head: "OUTCOME"}, {head: "DETAIL", drop: 1}}, rows)
		if len(receipt.Log) > 0 {
			p.line("")
			p.line("the candidate's last lines:")
		}
		for _, line := range receipt.Log {
			p.line("  %s", line)
		}
	}}
}
