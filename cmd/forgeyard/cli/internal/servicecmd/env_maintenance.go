// This file implements forgeyard env maintenance, and shows maintenance and the access rule in an environment's status.

package servicecmd

import (
	"cmp"
	"context"
	"errors"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/deliverycmd"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func (a *app) envMaintenanceCommand() *cobra.Command {
	c := shell.Group(&cobra.Command{
		Use: "maintenance", Short: "Show visitors a maintenance page",
		Long: "During maintenance all hosts answer visitors with 503 and a page. " +
			"The processes keep running, and deployments, tasks and env exec work as usual.",
	})
	var absent uint
	c.AddCommand(a.maintenanceOnCommand(), AbsentFlag(&cobra.Command{
		Use: "off ENV", Short: "Let visitors reach the application again", Args: shell.Args(1, 1, "ENV"),
		RunE: withEnv(func(c *cobra.Command, name string, _ []string) error {
			e, err := shell.Call1(c.Context(), a.App, (*client.Client).EndEnvironmentMaintenance, name)
			if err == nil {
				e, err = a.awaitEnforced(c.Context(), e, absent)
			}
			if err != nil {
				return err
			}
			broken := a.checkReopened(c.Context(), e)
			if broken == nil { // Otherwise the error has the same warning.
				a.noteMismatch(e)
			}
			if err := a.Print(environmentOutcome(e, "the maintenance of "+name+" has ended")); err != nil {
				return err
			}
			return broken
		}),
	}, &absent))
	return c
}

// checkNotClosed returns an error if something other than a maintenance makes a site answer 503.
func (a *app) checkNotClosed(ctx context.Context, e model.Environment) error {
	const ended = "the maintenance has ended, but %s still answers with the status 503, because %s"
	if e.AwaitsData {
		return model.ErrState.Because(ended, e.Name, "an undo or a restore is replacing its data").
			Hinted("the site opens by itself afterwards; see: forgeyard env list")
	}
	for _, name := range slices.Sorted(maps.Keys(e.Settings.Uses)) {
		used, err := shell.Call1(ctx, a.App, (*client.Client).Environment, e.Settings.Uses[name])
		// The token may lack the right to read it. A database that has moved no longer keeps a running site closed.
		if err == nil && used.Maintenance.IsForMove() && (used.Settings.External == nil || envops.IsStopped(e)) {
			move, advice := used.Maintenance.ExplainMove()
			return model.ErrMoving.
				Because("the maintenance has ended, but %s cannot serve, because %s has not finished", e.Name, move).
				Hinted("%s", advice)
		}
	}
	if envops.IsStopped(e) && len(e.Domains) > 0 { // A port of its own is closed instead.
		return model.ErrState.Because(ended, e.Name, "it is stopped").
			Hinted("to start it: forgeyard env deploy %s --wait", e.Name)
	}
	return nil
}

// checkReopened asks a site once after its maintenance has ended. For a server error, it fails with the way back.
func (a *app) checkReopened(ctx context.Context, e model.Environment) error {
	if err := a.checkNotClosed(ctx, e); err != nil {
		return err
	}
	i := slices.IndexFunc(e.Domains, func(d model.Domain) bool {
		return d.Works() && !strings.HasPrefix(d.Name, "*") && d.Name == cmp.Or(e.Settings.RedirectTo, d.Name)
	})
	if i < 0 || !envops.IsStarted(e) {
		return nil
	}
	visit := envops.Visit{Environment: e.Name, InMaintenance: !envops.EnforcesRules(e), Skip: a.Transport != nil}
	err := visit.Report(ctx, envops.SiteOf(e.Domains[i]), a.output())
	broken, failed := errors.AsType[*access.Fault](err)
	if !failed {
		return err
	}
	back := "to go back to the previous version: forgeyard env rollback " + e.Name + " --wait"
	if e.Mismatch != nil {
		problem, ways := e.Mismatch.Explain(e.Name)
		back = a.Names().Prose(e.Name, problem+"; "+ways[0])
	} else if plan, err := shell.Call2(ctx, a.App, (*client.Client).PlanRollback, e.Name, ""); err == nil && plan.Undo != nil {
		back = planAdvice(a.Names(), *plan.Undo)
	}
	return broken.Because("the maintenance has ended and %s", broken.Message).Hinted("%s", back)
}

func (a *app) maintenanceOnCommand() *cobra.Command {
	var in model.MaintenanceRequest
	var page string
	var absent uint
	c := &cobra.Command{
		Use: "on ENV", Short: "Answer visitors with 503 and a maintenance page", Args: shell.Args(1, 1, "ENV"),
		Long: "Begin maintenance, and wait until every host has confirmed it. " +
			"During a maintenance, a flag that is left out keeps its value, and \"\" removes the page, the addresses or the reason.",
		Example: "  forgeyard env maintenance on shop/production --page back-soon.html",
		RunE: withEnv(func(c *cobra.Command, name string, _ []string) (err error) {
			if in.Page, err = readPage(page); err != nil {
				return shell.Usagef("nothing was changed; name an HTML file, or leave --page out", "--page: %s", err.Error())
			}
			if err := in.Validate(); err != nil {
				return shell.Usagef("nothing was changed", "--%s", strings.Replace(err.Error(), "retry_after", "retry-after", 1))
			}
			var keep []string
			for _, flag := range []string{"page", "allow", "retry-after", "reason"} {
				if !c.Flags().Changed(flag) {
					keep = append(keep, strings.ReplaceAll(flag, "-", "_"))
				}
			}
			e, err := shell.Call3(c.Context(), a.App, (*client.Client).AmendEnvironmentMaintenance, name, in, keep)
			if err == nil {
				e, err = a.awaitEnforced(c.Context(), e, absent)
			}
			if err != nil {
				return err
			}
			return a.Print(brief(environmentResult(e), func(p *shell.Painter) {
				if e.Maintenance != nil {
					drawFacts(p, [][2]string{{"reason", e.Maintenance.Reason}, {"allowed", strings.Join(e.Maintenance.Allow, ", ")}})
				}
				p.Prose("to end it: forgeyard env maintenance off %s", name)
				p.Prose("%s shows visitors the maintenance page", name)
			}))
		}),
	}
	c.Flags().StringVar(&page, "page", "", "the HTML `file` that visitors get, with its styles and images inline")
	c.Flags().StringSliceVar(&in.Allow, "allow", nil, "an IP `address` or CIDR range that still reaches the application; may be repeated")
	c.Flags().DurationVar((*time.Duration)(&in.RetryAfter), "retry-after", model.DefaultRetryAfter, "when clients should try again")
	c.Flags().StringVar(&in.Reason, "reason", "", "a `text` for the team; visitors do not see it")
	return AbsentFlag(c, &absent)
}

// readPage reads up to one byte more than the page size limit, so that validation can reject a page that is too large.
func readPage(file string) (string, error) {
	if file == "" {
		return "", nil
	}
	f, err := os.Open(userinput.Path(file))
	if err != nil {
		return "", err
	}
	defer f.Close()
	text, err := io.ReadAll(io.LimitReader(f, model.MaxMaintenancePage+1))
	if err != nil || len(text) > model.MaxMaintenancePage {
		return string(text), err
	}
	return string(userinput.Text(text)), nil
}

// maintenanceFacts returns the lines about maintenance mode, which are shown first in an environment's status.
func maintenanceFacts(e model.Environment) [][2]string {
	m := e.Maintenance
	if m == nil {
		return nil
	}
	end := "forgeyard env maintenance off " + e.Name
	if m.IsForMove() {
		move, advice := m.ExplainMove()
		end = move + " has not finished; " + advice
	}
	return [][2]string{
		{"maintenance", strings.TrimSuffix("begun "+deliverycmd.Since(m.Since)+" by "+access.Person(m.By)+
			": "+m.Reason, ": ")},
		{"allowed", strings.Join(m.Allow, ", ")},
		{"to end it", end},
	}
}

func accessFacts(e model.Environment) (facts [][2]string) {
	if rule := e.Settings.Access; rule != nil {
		facts = append(facts, [2]string{"access", rule.String()})
		if e.PasswordMissing {
			facts = append(facts, [2]string{
				"password", "none is accepted until you store it: forgeyard secret set " + rule.PasswordSecret + " --env " + e.Name,
			})
		}
	}
	for _, kept := range e.KeptRules {
		state, fix := kept.Explain(e.Name)
		facts = append(facts, [2]string{"kept", state + "; " + fix})
	}
	if len(e.AwaitingRules) > 0 {
		facts = append(facts, [2]string{"pending", "the last change of access or maintenance has not reached " + strings.Join(e.AwaitingRules, ", ")})
	}
	return facts
}
