// forgeyard cluster versions, and the version skew that cluster members shows.

package cli

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/features"
	"github.com/forgeyard/forgeyard/roles/client"
)

func (a *app) versionsCommand() *cobra.Command {
	return &cobra.Command{
		Use: "versions", Short: "Show each member's build, and which versions work together", Args: noArguments,
		RunE: func(c *cobra.Command, _ []string) error {
			r, err := call(c.Context(), a, (*client.Client).Versions)
			if err != nil {
				return err
			}
			var names []string
			var members, matrix [][]cell
			for _, m := range r.Members {
				names = append(names, "member/"+m.Name)
				members = append(members, cells(m.Name, m.Build, fmt.Sprint(m.Supports)))
			}
			for _, pair := range r.Matrix {
				matrix = append(matrix, cells(pair.Part, pair.With, string(pair.Support)))
			}
			return a.print(result{doc: r, names: names, draw: func(p *painter) {
				p.line("feature version %d is active; this build supports %d", r.Active, r.Latest)
				drawSkew(p, r)
				p.line("")
				p.table([]column{{head: "NAME"}, {head: "BUILD"}, {head: "FEATURE VERSION"}}, members)
				p.line("")
				p.line("N is this build, and N-1 is release %s:", r.Previous)
				p.table([]column{{head: "PART"}, {head: "WITH"}, {head: "SUPPORT"}}, matrix)
			}})
		},
	}
}

// skew is empty when the daemon is too old to report it.
func (a *app) skew(ctx context.Context) (r features.Report) {
	if !a.structured() {
		r, _ = call(ctx, a, (*client.Client).Versions)
	}
	return r
}

func drawSkew(p *painter, r features.Report) {
	builds := map[string]bool{}
	for _, m := range r.Members {
		builds[m.Build] = true
	}
	if len(builds) > 1 {
		p.hanging(2, "%s: the members run %d builds; see: forgeyard cluster versions", p.warn("version skew"), len(builds))
	}
	for _, f := range r.Findings {
		p.hanging(2, "%s; %s", f.Summary, f.Fix)
	}
}
