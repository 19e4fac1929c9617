// This file implements forgeyard fleet replace.

package cli

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/grow"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

type successionDocument struct {
	APIVersion string `json:"apiVersion"`
	Kind       string `json:"kind"`
	grow.Succession
}

func (f *fleetApp) replaceCommand() *cobra.Command {
	var dryRun, yes bool
	c := &cobra.Command{
		Use: "replace MACHINE [NEW]", Short: "Remove a lost machine, and install its successor",
		Long: "Remove a lost machine from the fleet, and revoke its certificates. Give its successor what it had: " +
			"the standby of Patroni, the daemon, the host, the labels, and the newest backup of each volume. " +
			"The successor is an empty machine with " +
			"the same name, or NEW. It refuses while the lost machine still answers, or if the others lack a quorum.",
		Example: "  forgeyard fleet replace server.example.org\n" +
			"  forgeyard fleet replace server.example.org fourth.example.org",
		Args: shell.Args(1, 2, "MACHINE [NEW]"),
		RunE: func(c *cobra.Command, named []string) error {
			if err := errors.Join(setup.CheckHosts(named[:1]), checkMachineNames(named[1:])); err != nil {
				return shell.Usagef("name the lost machine as fleet.yaml does", "%s", err.Error())
			}
			return f.explainSurvey(f.replace(c.Context(), named[0], named[len(named)-1], dryRun, yes))
		},
	}
	c.Flags().BoolVar(&dryRun, "dry-run", false, "only check the machines, and show the plan")
	c.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask")
	return c
}

func (f *fleetApp) replace(ctx context.Context, lost, successor string, dryRun, yes bool) error {
	in, _, err := f.open(nil)
	if err != nil {
		return err
	}
	if dryRun {
		plan, err := f.growing(in).PlanReplacement(ctx, lost, successor)
		if err != nil {
			return err
		}
		lines := append(describeSuccession(plan), "the successor is ready; nothing was changed")
		return f.printLines(successionDocument{shell.APIVersion, "FleetReplacementPlan", plan}, []string{lost}, lines)
	}
	done, err := f.growing(in).Replace(ctx, lost, successor, func(ctx context.Context, plan grow.Succession) error {
		return f.confirm(ctx, yes, strings.Join(describeSuccession(plan), "\n"), "Replace?")
	})
	if err != nil {
		return err
	}
	doc := successionDocument{shell.APIVersion, "FleetReplacement", done}
	lines := slices.Concat(done.Notes, done.Data, []string{"replaced: " + successor + " is in service"})
	return f.printLines(doc, []string{successor}, lines)
}

func describeSuccession(s grow.Succession) []string {
	gets := []string{"its place in the fleet"}
	if s.Address.IsValid() {
		gets = append(gets, "a standby of PostgreSQL at "+s.Address.String())
	}
	if s.Labels != nil {
		gets = append(gets, "the labels "+strings.Join(s.Labels, ","))
	}
	lines := []string{
		"the lost " + s.Lost + " leaves the fleet permanently, and its certificates are revoked",
		"the empty " + s.Successor + " gets " + strings.Join(gets, ", "),
	}
	return slices.Concat(lines, s.Data, s.Notes)
}
