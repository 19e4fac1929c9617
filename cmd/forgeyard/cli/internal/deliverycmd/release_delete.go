// This file implements forgeyard release delete and prune.

package deliverycmd

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/release/model"
)

const deletionHelp = "The files are removed from the publishers, and from the artifact store by the next garbage collection.\n" +
	"A release that a channel needs is never deleted: its current one, the one that a rollback returns to, and one being promoted."

func (a *app) releaseDeleteCommand() *cobra.Command {
	var in model.DeleteRequest
	var yes bool
	c := &cobra.Command{
		Use: "delete PROJECT VERSION", Short: "Delete a release that no channel needs", Args: shell.Args(2, 2, "PROJECT VERSION"),
		Long:    "Delete a release. A version that was ever promoted cannot be created again.\n" + deletionHelp,
		Example: "  forgeyard release delete app 1.4.0 --yes",
		RunE: func(c *cobra.Command, given []string) error {
			project, version := given[0], given[1]
			if err := model.CheckName("project", project); err != nil {
				return err
			}
			if err := model.CheckVersion(version); err != nil {
				return err
			}
			if err := a.Confirm(c.Context(), yes, fmt.Sprintf("this deletes release %s %s and its published files permanently", project, version),
				"Delete it?"); err != nil {
				return err
			}
			d, err := shell.Call3(c.Context(), a.App, (*client.Client).DeleteRelease, project, version, in)
			if err != nil {
				return err
			}
			return a.Print(deletionResult(d))
		},
	}
	c.Flags().BoolVar(&in.GiveUpRollback, "give-up-rollback", false,
		"delete it although a rollback would return to it; a rollback then takes the release before")
	c.Flags().BoolVar(&yes, "yes", false, "do not ask")
	return c
}

func (a *app) releasePruneCommand() *cobra.Command {
	var in model.PruneRequest
	var keep int
	var yes, dryRun bool
	c := &cobra.Command{
		Use: "prune PROJECT", Short: "Delete old releases that no channel needs", Args: shell.Args(1, 1, "PROJECT"),
		Long:    "Delete the releases of a project that are neither among the newest --keep nor younger than --older-than.\n" + deletionHelp,
		Example: "  forgeyard release prune app --keep 10 --dry-run\n  forgeyard release prune app --keep 3 --older-than 90d --yes",
		RunE: func(c *cobra.Command, given []string) error {
			in.Project, in.OlderThan = given[0], daysAsHours(in.OlderThan)
			if c.Flags().Changed("keep") {
				in.Keep = &keep
			} else if in.OlderThan == "" {
				return shell.Usagef("for example --keep 10", "give --keep or --older-than to say which releases to keep")
			}
			in.DryRun = dryRun || !yes
			var d model.Deletion
			err := a.prune(c.Context(), in, &d)
			if mustAsk := !dryRun && !yes; err == nil && mustAsk && len(d.Deleted) > 0 {
				d, err = a.pruneConfirmed(c.Context(), in, d.Deleted)
			}
			if err == nil {
				return a.Print(deletionResult(d))
			}
			if !d.DryRun && len(d.Deleted) > 0 {
				a.Note("at least %d releases were deleted; repeat the command to continue", len(d.Deleted))
			}
			return err
		},
	}
	c.Flags().IntVar(&keep, "keep", 0, "keep this many of the most recently created releases")
	c.Flags().StringVar(&in.OlderThan, "older-than", "", "keep releases that are younger than this `duration`, such as 36h or 90d")
	c.Flags().BoolVar(&dryRun, "dry-run", false, "only say what would be deleted")
	c.Flags().BoolVar(&yes, "yes", false, "do not ask")
	return c
}

// prune deletes old releases, and adds the results to sum. It sends one request per batch, so that
// --timeout does not limit how many releases can be deleted.
func (a *app) prune(ctx context.Context, in model.PruneRequest, sum *model.Deletion) error {
	for {
		d, err := shell.Call2(ctx, a.App, (*client.Client).PruneReleasesAfter, in, sum.Next)
		if err != nil {
			return err
		}
		if sum.Project != "" {
			d.Deleted, d.Needed = append(sum.Deleted, d.Deleted...), append(sum.Needed, d.Needed...)
		}
		if *sum = d; d.Next == "" {
			return nil
		}
	}
}

// pruneConfirmed asks for confirmation, and then deletes only the versions that the dry run has listed.
func (a *app) pruneConfirmed(ctx context.Context, in model.PruneRequest, versions []string) (d model.Deletion, err error) {
	const shown, perRequest = 100, 400
	list := strings.Join(versions[:min(len(versions), shown)], ", ")
	if len(versions) > shown {
		list += fmt.Sprintf(" and %d more, up to %s", len(versions)-shown, versions[len(versions)-1])
	}
	danger := fmt.Sprintf("this deletes these releases of %s and their published files permanently: %s", in.Project, list)
	if err := a.Confirm(ctx, false, danger, "Delete them?"); err != nil {
		return d, err
	}
	for some := range slices.Chunk(versions, perRequest) {
		in.DryRun, in.Versions = false, some
		if err := a.prune(ctx, in, &d); err != nil {
			return d, err
		}
	}
	return d, nil
}

// daysAsHours turns 90d into 2160h, and leaves any other text as it is.
func daysAsHours(text string) string {
	number, ok := strings.CutSuffix(text, "d")
	if days, err := strconv.ParseUint(number, 10, 16); ok && err == nil {
		return fmt.Sprint(days*24, "h")
	}
	return text
}

func deletionResult(d model.Deletion) shell.Result {
	var names []string
	for _, version := range d.Deleted {
		names = append(names, "release/"+d.Project+"/"+version)
	}
	return shell.Result{Doc: d, Names: names, Draw: func(p *shell.Painter) {
		verb := "deleted"
		if d.DryRun {
			verb = "would delete"
		}
		for _, version := range d.Deleted {
			p.Line("%s %s %s", verb, d.Project, version)
		}
		for _, n := range d.Needed {
			p.Line("kept %s %s: %s", d.Project, n.Version, n.Why)
		}
		if len(d.Deleted) == 0 {
			p.Line("no release of %s to delete", d.Project)
		}
	}}
}
