// This file implements forgeyard cluster doctor: every check, with evidence and a fix for each finding.

package clustercmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/doctor"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/transport/pki"
)

func (a *app) doctorCommand() *cobra.Command {
	var local, strict, short bool
	var file, bundle string
	var names, known []string
	for _, c := range doctor.Categories() {
		known = append(known, string(c))
	}
	c := &cobra.Command{
		Use: "doctor", Short: "Check the fleet and say how to fix what is wrong", Args: shell.NoArguments,
		Long: "Check quorum, network, roles, PostgreSQL, storage and certificates on every node. It also answers without a quorum.\n" +
			"Exits 4 when a check fails, and with --strict 3 when one warns. --local checks this machine's configuration,\n" +
			"certificates and data directory, and whether its daemon runs and reaches the others.",
		Example: "  forgeyard cluster doctor\n  forgeyard cluster doctor --local --config forgeyard.ron\n  forgeyard cluster doctor --bundle support.zip",
		RunE: func(c *cobra.Command, _ []string) (err error) {
			var categories []diagnosis.Category
			for _, name := range names {
				if !slices.Contains(known, name) {
					return shell.Usagef("choose among "+strings.Join(known, ", "), "unknown category %q", name)
				}
				categories = append(categories, diagnosis.Category(name))
			}
			var r diagnosis.Report
			var views shell.FleetStatus
			if local {
				r, err = a.examineLocal(c.Context(), file)
			} else {
				r, views, err = shell.CallBest(c.Context(), a.App, (*client.Client).Doctor)
			}
			if err != nil {
				return err
			}
			if bundle != "" {
				if err := a.writeBundle(c.Context(), bundle, r, file, !local); err != nil {
					return err
				}
			}
			r = r.Only(categories)
			if err := a.Print(doctorResult(r, short).With(views)); err != nil {
				return err
			}
			switch {
			case r.Count(diagnosis.Result(health.SeverityFailure)) > 0:
				return shell.Verdict{Code: shell.ExitUnhealthy}
			case strict && r.Count(diagnosis.Result(health.SeverityWarning)) > 0:
				return shell.Verdict{Code: shell.ExitDegraded}
			}
			return nil
		},
	}
	f := c.Flags()
	f.BoolVar(&local, "local", false, "check only this machine and its daemon")
	f.StringVar(&file, "config", "", "configuration `file` for --local and --bundle (default as for the daemon)")
	f.StringSliceVar(&names, "category", nil, "only these: "+strings.Join(known, ", "))
	f.BoolVar(&short, "short", false, "show only warnings and failures")
	f.BoolVar(&strict, "strict", false, "exit 3 on a warning")
	f.StringVar(&bundle, "bundle", "", "also write a zip `file` with the fleet's state for a bug report; it holds no secrets")
	shell.CompleteFlag(c, "category", known)
	return c
}

func (a *app) examineLocal(ctx context.Context, file string) (diagnosis.Report, error) {
	l, err := a.Load(ctx, file)
	if err != nil {
		return diagnosis.Report{}, err
	}
	if _, err := os.Stat(l.DataDir); l.File == "" && errors.Is(err, fs.ErrNotExist) {
		return diagnosis.Report{}, shell.Usagef("name the daemon's file with --config",
			"no configuration file and no data directory were found on this machine")
	}
	tls := l.Cluster.TLS
	id, certErr := pki.Load(tls.Cert.Name, tls.Key.Name, tls.CA.Name)
	n := diagnosis.NodeFacts{Name: cmp.Or(l.Cluster.NodeID, "this machine"), ConfigWarnings: l.Warnings, Machine: doctor.Inspect(l.DataDir, id, tls.CA.Name)}
	if certErr == nil {
		n.Node, _ = id.Subject().NodeID()
		certErr = config.CheckIdentity(l.IdentityDir(), config.NodeState{Cluster: id.Subject().Cluster, Node: n.Node})
	}
	if certErr != nil && (l.Cluster.Mode == config.Distributed || l.API.TLS) {
		n.Machine.CertError = certErr.Error()
	}
	return doctor.WithDaemon(doctor.ExamineLocal(n, time.Now()), askLocalDaemon(ctx, l.Config)), nil
}

func askLocalDaemon(ctx context.Context, cfg config.Config) (d doctor.LocalDaemon) {
	for _, trace := range []string{"raft", "witness.json"} {
		if _, err := os.Stat(filepath.Join(cfg.DataDir, trace)); err == nil {
			d.HasRun = true
		}
	}
	socket, err := filepath.Abs(cfg.Admin.Socket)
	var c *client.Client
	if err == nil {
		c, err = client.New([]string{(&url.URL{Scheme: "unix", Path: socket}).String()})
	}
	if err == nil {
		defer c.Close()
		d.Status, err = c.ClusterStatus(ctx)
	}
	if err != nil {
		d.Error = err.Error()
	}
	return d
}

func doctorResult(r diagnosis.Report, short bool) shell.Result {
	var names []string
	for _, f := range r.Findings() {
		names = append(names, "finding/"+f.Code)
	}
	return shell.Result{Doc: r, Names: names, Draw: func(p *shell.Painter) {
		drawOutages(p, r.Findings())
		for _, category := range r.Categories() {
			drawCategory(p, category, r.Only([]diagnosis.Category{category}), short)
		}
		failed, warned := r.Count(diagnosis.Result(health.SeverityFailure)), r.Count(diagnosis.Result(health.SeverityWarning))
		skipped := r.Count(diagnosis.Skipped)
		p.Prose("%d checks from %s: %d failed, %d warned, %d passed, %d skipped", len(r.Checks), r.ObservedName,
			failed, warned, len(r.Checks)-failed-warned-skipped, skipped)
		if failed+warned > 0 {
			p.Prose("more on a code: forgeyard explain %s", r.Findings()[0].Code)
		}
	}}
}

func drawCategory(p *shell.Painter, name diagnosis.Category, r diagnosis.Report, short bool) {
	row := func(mark shell.Cell, text string) {
		p.Hanging(20, "%s%s %-12s %s", mark, strings.Repeat(" ", 6-len(mark.Text)), string(name), text)
	}
	found := r.Findings()
	if ran := len(r.Checks) - r.Count(diagnosis.Skipped); !short && ran > 0 && (len(found) == 0 || found[0].Severity == health.SeverityNote) {
		row(p.Good("[ok]"), fmt.Sprintf("%d %s", ran, shell.Plural(ran, "check")))
	}
	for _, f := range found {
		if !short || f.Severity != health.SeverityNote {
			row(severityCell(p, f.Severity), f.Summary+" ("+f.Code+")")
			drawRemedy(p, 20, f)
		}
	}
	for _, c := range r.Checks {
		if c.Result == diagnosis.Skipped && !short {
			row(shell.Plain("[skip]"), c.ID+": "+c.Skipped)
		}
	}
}

func severityCell(p *shell.Painter, s health.Severity) shell.Cell {
	switch s {
	case health.SeverityFailure:
		return p.Bad("[FAIL]")
	case health.SeverityWarning:
		return p.Warn("[warn]")
	}
	return shell.Plain("[note]")
}

// drawRemedy writes a finding's evidence and fix.
func drawRemedy(p *shell.Painter, indent int, f health.Finding) {
	if f.Evidence != "" {
		p.Hanging(indent+5, "%swhy: %s", strings.Repeat(" ", indent), f.Evidence)
	}
	if f.Fix != "" {
		p.Hanging(indent+5, "%sfix: %s", strings.Repeat(" ", indent), f.Fix)
	}
}

// drawOutages prints the applications that are down. It goes at the top of a report about the fleet.
func drawOutages(p *shell.Painter, findings []health.Finding) {
	for _, f := range findings {
		if f.Down {
			p.Hanging(7, "%s - %s", p.Bad("DOWN"), f.Evidence)
			p.Hanging(7, "  fix: %s", f.Fix)
		}
	}
}
