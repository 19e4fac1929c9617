// This file implements `forgeyard cluster versions`. It also formats the version skew for `forgeyard cluster members`.

package clustercmd

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/features"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
)

func (a *app) versionsCommand() *cobra.Command {
	return &cobra.Command{
		Use: "versions", Short: "Show each member's build, and which versions work together", Args: shell.NoArguments,
		RunE: func(c *cobra.Command, _ []string) error {
			r, err := shell.Call(c.Context(), a.App, (*client.Client).Versions)
			if err != nil {
				return err
			}
			var names []string
			var members, matrix [][]shell.Cell
			for _, m := range r.Members {
				names = append(names, "member/"+m.Name)
				members = append(members, shell.Cells(m.Name, m.Build, fmt.Sprint(m.Supports), features.Release(m.Supports)))
			}
			for _, pair := range r.Matrix {
				matrix = append(matrix, shell.Cells(pair.Part, pair.With, string(pair.Support)))
			}
			return a.Print(shell.Result{Doc: r, Names: names, Draw: func(p *shell.Painter) {
				p.Line("feature version %d is active; this build supports %d", r.Active, r.Latest)
				drawSkew(p, r)
				p.Line("")
				p.Table([]shell.Column{{Head: "NAME"}, {Head: "BUILD"}, {Head: "FEATURE VERSION"}, {Head: "RELEASE"}}, members)
				p.Line("")
				p.Line("N is release %s, and N-1 is release %s:", features.Release(r.Latest), features.Release(r.Latest-1))
				p.Table([]shell.Column{{Head: "PART"}, {Head: "WITH"}, {Head: "SUPPORT"}}, matrix)
			}})
		},
	}
}

// skew fetches the report on which Forgeyard versions the fleet runs. The report is empty if the request fails.
func (a *app) skew(ctx context.Context) (r model.Versions) {
	if !a.Structured() {
		r, _ = shell.Call(ctx, a.App, (*client.Client).Versions)
	}
	return r
}

func drawSkew(p *shell.Painter, r model.Versions) {
	builds := map[string]bool{}
	for _, m := range r.Members {
		builds[m.Build] = true
	}
	if len(builds) > 1 {
		p.Hanging(2, "%s: the members run %d Forgeyard versions; see: forgeyard cluster versions", p.Warn("version skew"), len(builds))
	}
	for _, f := range r.Findings {
		p.Hanging(2, "%s; %s", f.Summary, f.Fix)
	}
}
