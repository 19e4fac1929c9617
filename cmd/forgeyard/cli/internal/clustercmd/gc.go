// This file implements forgeyard gc, which starts a garbage collection of the artifact store, or shows the result of the last one.

package clustercmd

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/client"
)

// gcTimeout is how long to wait for garbage collection of the artifact store, unless --timeout is given.
const gcTimeout = 10 * time.Minute

func (a *app) gcCommand() *cobra.Command {
	c := shell.Group(&cobra.Command{
		Use: "gc", Short: "Show or start garbage collection of the artifact store",
		Long: "Logs, sources and outputs that no run refers to, and files that no release or deployment needs, are deleted after\n" +
			"a grace period. One collection runs in the whole fleet at a time.",
	})
	c.AddCommand(a.gcStatusCommand(), a.gcRunCommand())
	return c
}

func (a *app) gcStatusCommand() *cobra.Command {
	return &cobra.Command{
		Use: "status", Short: "Show the fleet's last collection, and what retention removed", Args: shell.NoArguments,
		RunE: func(c *cobra.Command, _ []string) error {
			d, err := shell.Call(c.Context(), a.App, (*client.Client).LastCollection)
			if err != nil {
				return err
			}
			return a.Print(gcResult(d, a.NodeName(c.Context(), d.Node)))
		},
	}
}

func (a *app) gcRunCommand() *cobra.Command {
	var dry bool
	c := &cobra.Command{
		Use: "run", Short: "Collect garbage now, and wait until it is done", Args: shell.NoArguments,
		Example: "  forgeyard gc run --dry-run",
		RunE: func(c *cobra.Command, _ []string) error {
			if !c.Flags().Changed("timeout") {
				a.Timeout = gcTimeout
			}
			d, err := shell.Call1(c.Context(), a.App, (*client.Client).Collect, model.CollectRequest{DryRun: dry})
			if err != nil {
				return err
			}
			return a.Print(gcResult(d, a.NodeName(c.Context(), d.Node)))
		},
	}
	c.Flags().BoolVar(&dry, "dry-run", false, "only say what would be deleted")
	return c
}

func gcResult(d model.Collection, node string) shell.Result {
	return shell.Result{Doc: d, Names: []string{"gc/last"}, Draw: func(p *shell.Painter) {
		drawCollection(p, d, node)
		drawRetention(p, d.Retention)
	}}
}

func drawCollection(p *shell.Painter, d model.Collection, node string) {
	r := d.Last
	if r == nil {
		p.Line("no collection has been recorded; start one: forgeyard gc run")
		return
	}
	verb := "deleted"
	if r.DryRun {
		verb = "would delete"
	}
	n := r.Deleted
	if r.DryRun {
		n = r.Garbage
	}
	p.Line("%s %d of %d blobs, %s of %s", verb, n, r.Blobs, shell.BytesText(r.Reclaimed), shell.BytesText(r.Bytes))
	if node != "" {
		p.Line("  made by     %s", node)
	}
	p.Line("  began       %s", shell.Stamp(r.At))
	if !d.Finished.IsZero() {
		p.Line("  ended       %s", shell.Stamp(d.Finished))
	}
	p.Hanging(14, "  garbage     %d blobs that are unreferenced and past the grace period", r.Garbage)
	p.Line("  leftovers   %d of interrupted calls", r.Leftovers)
}

// drawRetention prints how many rows were deleted from each table, and omits unchanged tables.
func drawRetention(p *shell.Painter, r *model.Retention) {
	if r == nil {
		return
	}
	var parts []string
	for _, table := range slices.Sorted(maps.Keys(r.Removed)) {
		if n := r.Removed[table]; n > 0 {
			parts = append(parts, fmt.Sprintf("%d %s", n, table))
		}
	}
	p.Prose("retention removed %s", cmp.Or(strings.Join(parts, ", "), "no rows yet"))
	if r.Passed != nil {
		p.Line("  last pass   %s", shell.Stamp(*r.Passed))
	}
}
