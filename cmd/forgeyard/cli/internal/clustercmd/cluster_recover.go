// This file implements forgeyard cluster recover and its subcommand `database`.

package clustercmd

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/storesite"
	"github.com/forgeyard/forgeyard/roles/client"
)

func (a *app) recoverCommand() *cobra.Command {
	c := shell.Group(&cobra.Command{Use: "recover", Short: "Recover from a disaster; shows its plan and asks first"})
	c.AddCommand(a.recoverDatabaseCommand(), a.recoverQuorumCommand(), a.recoverStoreCommand())
	return c
}

func (a *app) recoverDatabaseCommand() *cobra.Command {
	var confirm string
	var dryRun bool
	var choices model.StoreChoices
	c := &cobra.Command{
		Use: "database", Short: "Accept a PostgreSQL server that lacks commits or is another system", Args: shell.NoArguments, PreRun: a.StepUp,
		Long: "Accept the database as it is, under a new generation: after a lossy failover, a restore, a move or pg_upgrade.\n" +
			"Running jobs are stopped and run again, and so do jobs that finished in the lost time. No user data changes.\n" +
			"This needs a quorum, the administration socket or an admin certificate, and the cluster's id typed.",
		Example: "  forgeyard cluster recover database --dry-run\n  forgeyard cluster recover database --confirm 01JDVW5Z3M8Q4T6XKB2N7R9CFH",
		RunE: func(c *cobra.Command, _ []string) (err error) {
			if !c.Flags().Changed("timeout") {
				a.Timeout = storesite.RecoveryTimeout
			}
			ctx := c.Context()
			var plan model.DatabaseRecovery
			if confirm == "" || dryRun {
				if plan, err = shell.Call1(ctx, a.App, (*client.Client).PlanDatabaseRecovery, choices.Generation); err != nil {
					return err
				}
				if err := a.Print(databaseRecoveryResult(plan)); err != nil || !plan.Needed {
					return err
				}
				if err := storesite.Refusal(plan.Store, choices); err != nil || dryRun {
					return err
				}
				if confirm, err = a.AskForName(ctx, "a recovery cannot be undone", plan.ClusterID.String()); err != nil {
					return err
				}
			}
			plan, err = shell.Call1(ctx, a.App, (*client.Client).RecoverDatabase, model.DatabaseRecoveryRequest{Confirm: confirm, StoreChoices: choices})
			if err != nil {
				return err
			}
			return a.Print(databaseRecoveryResult(plan))
		},
	}
	c.Flags().StringVar(&confirm, "confirm", "", "confirm with the cluster's `id` instead of typing it at the prompt")
	registerChoices(c, &choices)
	c.Flags().BoolVar(&dryRun, "dry-run", false, "show the plan and change nothing")
	return c
}

func databaseRecoveryResult(plan model.DatabaseRecovery) shell.Result {
	return shell.Result{Doc: plan, Names: []string{"cluster/" + plan.ClusterID.String()}, Draw: func(p *shell.Painter) {
		db := plan.Database
		switch {
		case plan.Done:
			p.Line("%s: the fleet continues in generation %d", p.Good("recovered"), plan.To)
		case plan.Needed:
			p.Line("%s", p.Bad("the database needs a recovery"))
		default:
			p.Line("%s", p.Good("the database needs no recovery"))
		}
		drawPlanRow(p, "cluster", plan.ClusterID.String())
		drawPlanRow(p, "server", fmt.Sprintf("%s, system %d, timeline %d", db.Server, db.SystemIdentifier, db.Timeline))
		if missing := strings.Join(plan.MissingSecretKeys, ", "); missing != "" {
			drawPlanRow(p, "secrets", "they need the key "+missing+", which this daemon lacks; restore secret.keys too (forgeyard explain FY-SECRET-020)")
		}
		if !plan.Needed {
			return
		}
		drawPlanRow(p, "problem", plan.Reason)
		drawPlanRow(p, "generation", fmt.Sprintf("%d -> %d; every role takes an epoch above %d and reconciles", plan.From, plan.To, db.HighestEpoch))
		drawPlanRow(p, "jobs", fmt.Sprintf("%d unfinished in this database; any of them that ran in the lost time runs again", db.UnfinishedJobs))
		if more := db.UnfinishedJobs - len(db.SomeJobs); more > 0 {
			db.SomeJobs = append(db.SomeJobs, fmt.Sprintf("and %d more", more))
		}
		if len(db.SomeJobs) > 0 {
			drawPlanRow(p, "", strings.Join(db.SomeJobs, " "))
		}
		drawPlanRow(p, "runs", "those that were submitted in the lost time are gone; submit them again")
		drawSurvey(p, plan.Store)
	}}
}
