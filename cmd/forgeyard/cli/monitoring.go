// forgeyard monitoring rules|dashboard: the files for Prometheus and Grafana.

package cli

import (
	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/monitoring"
)

func (a *app) monitoringCommand() *cobra.Command {
	c := group(&cobra.Command{Use: "monitoring", Short: "Print alert rules and a dashboard"})
	for _, f := range []struct{ name, kind, short, file, text string }{
		{"rules", "AlertRules", "Print the Prometheus alerts and the rules of the SLO", "forgeyard-rules.yaml", monitoring.Rules},
		{"dashboard", "Dashboard", "Print the Grafana dashboard", "forgeyard-dashboard.json", monitoring.Dashboard},
	} {
		c.AddCommand(&cobra.Command{
			Use: f.name, Short: f.short, Args: noArguments, Example: "  forgeyard monitoring " + f.name + " > " + f.file,
			RunE: func(*cobra.Command, []string) error {
				doc := map[string]string{"apiVersion": apiVersion, "kind": f.kind, "text": f.text}
				return a.print(result{doc: doc, names: []string{"monitoring/" + f.name}, draw: func(p *painter) { p.WriteString(f.text) }})
			},
		})
	}
	return c
}
