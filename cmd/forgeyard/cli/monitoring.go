// This file implements forgeyard monitoring rules|dashboard: the files for Prometheus and Grafana.

package cli

import (
	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/monitoring"
)

func (a *app) monitoringCommand() *cobra.Command {
	c := shell.Group(&cobra.Command{Use: "monitoring", Short: "Print alert rules and a dashboard"})
	for _, f := range []struct{ name, kind, short, file, text string }{
		{"rules", "AlertRules", "Print the Prometheus alerts and the rules of the SLO", "forgeyard-rules.yaml", monitoring.Rules},
		{"dashboard", "Dashboard", "Print the Grafana dashboard", "forgeyard-dashboard.json", monitoring.Dashboard},
	} {
		c.AddCommand(&cobra.Command{
			Use: f.name, Short: f.short, Args: shell.NoArguments, Example: "  forgeyard monitoring " + f.name + " > " + f.file,
			RunE: func(*cobra.Command, []string) error {
				doc := map[string]string{"apiVersion": shell.APIVersion, "kind": f.kind, "text": f.text}
				return a.Print(shell.Result{Doc: doc, Names: []string{"monitoring/" + f.name}, Draw: func(p *shell.Painter) { p.WriteString(f.text) }})
			},
		})
	}
	return c
}
