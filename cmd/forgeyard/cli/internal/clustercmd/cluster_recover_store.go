// This file implements forgeyard cluster recover store, and the output about the artifact store that all recovery commands share.

package clustercmd

import (
	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/storesite"
	"github.com/forgeyard/forgeyard/roles/client"
)

const takeStoreUsage = "take over the artifact store although another copy of this cluster may use it; that copy's files are then deleted as garbage"

func registerChoices(c *cobra.Command, choices *model.StoreChoices) {
	c.Flags().Uint64Var((*uint64)(&choices.Generation), "generation", 0,
		"the new generation's `number` (default: above those in the database, the store and the publishers)")
	c.Flags().BoolVar(&choices.TakeStore, "take-store", false, takeStoreUsage)
}

func (a *app) recoverStoreCommand() *cobra.Command {
	var req model.StoreRecoveryRequest
	var dryRun bool
	c := &cobra.Command{
		Use: "store", Short: "Take ownership of the artifact store, or create an empty one", Args: shell.NoArguments, PreRun: a.StepUp,
		Long: "Record this fleet's database and generation as the artifact store's owner, which lets the fleet collect garbage there.\n" +
			"A location without a store's marker file becomes a new, empty store: first make sure that the real one is not just unmounted.\n" +
			"This needs the administration socket or an admin certificate, and the cluster's id typed. Running jobs continue.",
		Example: "  forgeyard cluster recover store --dry-run\n  forgeyard cluster recover store --confirm 01JDVW5Z3M8Q4T6XKB2N7R9CFH",
		RunE: func(c *cobra.Command, _ []string) (err error) {
			if !c.Flags().Changed("timeout") {
				a.Timeout = storesite.RecoveryTimeout
			}
			ctx := c.Context()
			var plan model.StoreRecovery
			if req.Confirm == "" || dryRun {
				if plan, err = shell.Call(ctx, a.App, (*client.Client).PlanStoreRecovery); err != nil {
					return err
				}
				if err := a.Print(storeRecoveryResult(plan)); err != nil || !plan.Needed {
					return err
				}
				if err := storesite.Refusal(plan.Store, model.StoreChoices{TakeStore: req.TakeStore}); err != nil || dryRun {
					return err
				}
				if req.Confirm, err = a.AskForName(ctx, "stored files that this fleet does not refer to will be deleted", plan.ClusterID.String()); err != nil {
					return err
				}
			}
			if plan, err = shell.Call1(ctx, a.App, (*client.Client).RecoverStore, req); err != nil {
				return err
			}
			return a.Print(storeRecoveryResult(plan))
		},
	}
	c.Flags().StringVar(&req.Confirm, "confirm", "", "confirm with the cluster's `id` instead of typing it at the prompt")
	c.Flags().BoolVar(&req.TakeStore, "take-store", false, takeStoreUsage)
	c.Flags().BoolVar(&dryRun, "dry-run", false, "show the plan and change nothing")
	return c
}

func storeRecoveryResult(plan model.StoreRecovery) shell.Result {
	return shell.Result{Doc: plan, Names: []string{"cluster/" + plan.ClusterID.String()}, Draw: func(p *shell.Painter) {
		switch {
		case plan.Done:
			p.Line("%s: the artifact store now belongs to this fleet", p.Good("recovered"))
		case plan.Needed:
			p.Line("%s: the artifact store will belong to this fleet", p.Warn("plan"))
		default:
			p.Line("%s", p.Good("the artifact store already belongs to this fleet"))
		}
		drawPlanRow(p, "cluster", plan.ClusterID.String())
		drawPlanRow(p, "this site", plan.Site.String())
		if plan.Done {
			return
		}
		if plan.Empty {
			drawPlanRow(p, "store", plan.Node+" finds no marker there. Is it mounted? An empty store lacks all earlier logs, outputs, releases and bundles")
		}
		drawSurvey(p, plan.Store)
	}}
}

func drawPlanRow(p *shell.Painter, name, text string) { p.Hanging(13, "  %-10s %s", name, text) }

func drawSurvey(p *shell.Painter, s model.StoreSurvey) {
	if s.Site.Generation != 0 {
		drawPlanRow(p, "store", "names "+s.Site.String())
	}
	if s.InUseBy != "" {
		drawPlanRow(p, "in use", "by "+s.InUseBy+" of another site")
	}
	for _, note := range s.Notes {
		drawPlanRow(p, "note", note)
	}
}
