// forgeyard cluster doctor: every check, with evidence and a fix for each finding.

package cli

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
	"github.com/forgeyard/forgeyard/cluster/health"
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
		Use: "doctor", Short: "Check the fleet and say how to fix what is wrong", Args: noArguments,
		Long: "Check quorum, network, roles, PostgreSQL, storage and certificates on every node. It also answers without a quorum.\n" +
			"Exits 4 when a check fails, and with --strict 3 when one warns. --local checks this machine's configuration,\n" +
			"certificates and data directory, and whether its daemon runs and reaches the others.",
		Example: "  forgeyard cluster doctor\n  forgeyard cluster doctor --local --config forgeyard.ron\n  forgeyard cluster doctor --bundle support.zip",
		RunE: func(c *cobra.Command, _ []string) (err error) {
			var categories []doctor.Category
			for _, name := range names {
				if !slices.Contains(known, name) {
					return usagef("choose among "+strings.Join(known, ", "), "unknown category %q", name)
				}
				categories = append(categories, doctor.Category(name))
			}
			var r doctor.Report
			var views fleetStatus
			if local {
				r, err = a.examineLocal(c.Context(), file)
			} else {
				r, views, err = callBest(c.Context(), a, (*client.Client).Doctor)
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
			if err := a.print(doctorResult(r, short).with(views)); err != nil {
				return err
			}
			switch {
			case r.Count(doctor.Result(health.SeverityFailure)) > 0:
				return verdict{ExitUnhealthy}
			case strict && r.Count(doctor.Result(health.SeverityWarning)) > 0:
				return verdict{ExitDegraded}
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
	completeFlag(c, "category", known)
	return c
}

func (a *app) examineLocal(ctx context.Context, file string) (doctor.Report, error) {
	l, err := a.load(ctx, file)
	if err != nil {
		return doctor.Report{}, err
	}
	if _, err := os.Stat(l.DataDir); l.File == "" && errors.Is(err, fs.ErrNotExist) {
		return doctor.Report{}, usagef("name the daemon's file with --config", "no configuration file and no data directory were found on this machine")
	}
	tls := l.Cluster.TLS
	id, certErr := pki.Load(tls.Cert.Name, tls.Key.Name, tls.CA.Name)
	n := doctor.NodeFacts{Name: cmp.Or(l.Cluster.NodeID, "this machine"), ConfigWarnings: l.Warnings, Machine: doctor.Inspect(l.DataDir, id, tls.CA.Name)}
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

func doctorResult(r doctor.Report, short bool) result {
	var names []string
	for _, f := range r.Findings() {
		names = append(names, "finding/"+f.Code)
	}
	return result{doc: r, names: names, draw: func(p *painter) {
		for _, category := range r.Categories() {
			p.category(category, r.Only([]doctor.Category{category}), short)
		}
		failed, warned := r.Count(doctor.Result(health.SeverityFailure)), r.Count(doctor.Result(health.SeverityWarning))
		skipped := r.Count(doctor.Skipped)
		p.prose("%d checks from %s: %d failed, %d warned, %d passed, %d skipped", len(r.Checks), r.ObservedName, failed, warned, len(r.Checks)-failed-warned-skipped, skipped)
		if failed+warned > 0 {
			p.prose("more on a code: forgeyard explain %s", r.Findings()[0].Code)
		}
	}}
}

func (p *painter) category(name doctor.Category, r doctor.Report, short bool) {
	row := func(mark cell, text string) {
		p.hanging(20, "%s%s %-12s %s", mark, strings.Repeat(" ", 6-len(mark.text)), string(name), text)
	}
	found := r.Findings()
	if ran := len(r.Checks) - r.Count(doctor.Skipped); !short && ran > 0 && (len(found) == 0 || found[0].Severity == health.SeverityNote) {
		row(p.good("[ok]"), fmt.Sprintf("%d %s", ran, plural(ran, "check")))
	}
	for _, f := range found {
		if !short || f.Severity != health.SeverityNote {
			row(p.severity(f.Severity), f.Summary+" ("+f.Code+")")
			p.remedy(20, f)
		}
	}
	for _, c := range r.Checks {
		if c.Result == doctor.Skipped && !short {
			row(plain("[skip]"), c.ID+": "+c.Skipped)
		}
	}
}

func (p *painter) severity(s health.Severity) cell {
	switch s {
	case health.SeverityFailure:
		return p.bad("[FAIL]")
	case health.SeverityWarning:
		return p.warn("[warn]")
	}
	return plain("[note]")
}

// remedy writes a finding's evidence and fix.
func (p *painter) remedy(indent int, f health.Finding) {
	if f.Evidence != "" {
		p.hanging(indent+5, "%swhy: %s", strings.Repeat(" ", indent), f.Evidence)
	}
	if f.Fix != "" {
		p.hanging(indent+5, "%sfix: %s", strings.Repeat(" ", indent), f.Fix)
	}
}
