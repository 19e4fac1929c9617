// This file implements forgeyard fleet grow.

package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/grow"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/survey"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	services "github.com/forgeyard/forgeyard/roles/service/model"
)

type growthPlanDocument struct {
	APIVersion string `json:"apiVersion"`
	Kind       string `json:"kind"`
	grow.Plan
}

type growthDocument struct {
	APIVersion string `json:"apiVersion"`
	Kind       string `json:"kind"`
	grow.Outcome
}

type surveyDocument struct {
	APIVersion string `json:"apiVersion"`
	Kind       string `json:"kind"`
	survey.Verdict
}

type growFlags struct {
	grow.Options
	private             string
	dryRun, cancel, yes bool
}

func (f *fleetApp) growing(in installer.Fleet) *grow.Command {
	return &grow.Command{Fleet: in, Data: grow.RealData{}, Apply: f.applyOptions()}
}

func (f *fleetApp) growCommand() *cobra.Command {
	var o growFlags
	c := &cobra.Command{
		Use: "grow MACHINE…", Short: "Grow one server into three machines, of which any may fail",
		Long: "Check the new machines, and install what they lack. Give the fleet a PostgreSQL with failover: " +
			"Debian's Patroni with --private, or a managed server with --postgres. Move the fleet's own database " +
			"there, and its artifact store into a bucket. Then add the machines as daemons and hosts. " +
			"The sites keep serving. Run it on the server; it edits no firewall, but prints the rules that ufw lacks.",
		Example: "  forgeyard fleet grow second.example.org third.example.org \\\n" +
			"      --private 10.0.0.0/24 \\\n      --cas 's3://store/forgeyard?endpoint=s3.example.org'",
		Args: shell.Args(0, -1, "MACHINE…"),
		RunE: func(c *cobra.Command, named []string) error {
			o.Machines = named
			if err := f.checkGrowth(&o); err != nil {
				return err
			}
			return f.explainSurvey(f.grow(c.Context(), o))
		},
	}
	flags := c.Flags()
	flags.StringVar(&o.private, "private", "", "the private `network` of all machines, such as 10.0.0.0/24; "+
		"without --postgres, Patroni is installed in it")
	flags.StringVar(&o.Database.Admin, "postgres", "", "`URL` of a managed server's user with CREATEROLE and "+
		"CREATEDB, which is not stored (default $"+adminURLVariable+")")
	flags.StringVar(&o.Database.Name, "database", "", "`name` of the fleet's database on that server "+
		"(default: its present name)")
	flags.StringVar(&o.Store, "cas", "", "`URL` of an S3 bucket for the artifact store")
	flags.StringSliceVar(&o.Balancers, "balancer", nil, "the `address` from which your balancer connects, "+
		"so that it may tell the hosts each visitor's address")
	flags.StringVar(&o.Console, "console", "", "the console's public `name`, which should point at the balancer")
	flags.BoolVar(&o.dryRun, "dry-run", false, "only check the machines, and show the plan")
	flags.BoolVar(&o.cancel, "cancel", false, "give up an unfinished growth, and remove its Patroni")
	flags.BoolVarP(&o.yes, "yes", "y", false, "do not ask")
	c.MarkFlagsMutuallyExclusive("cancel", "dry-run")
	return c
}

// parsePrivateNetwork returns the zero Prefix for an empty text.
func parsePrivateNetwork(text string) (netip.Prefix, error) {
	if text == "" {
		return netip.Prefix{}, nil
	}
	network, err := netip.ParsePrefix(strings.TrimSpace(text))
	isWithin := func(private string) bool {
		outer := netip.MustParsePrefix(private)
		return outer.Contains(network.Addr()) && network.Bits() >= outer.Bits()
	}
	const example = "for example --private 10.0.0.0/24"
	if err != nil {
		return network, shell.Usagef(example, "--private: %.60q is not a network", text)
	}
	if !slices.ContainsFunc([]string{"10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10"}, isWithin) {
		return network, shell.Usagef(example,
			"--private: %s is no private IPv4 network, and Patroni's API is not encrypted", network)
	}
	return network.Masked(), nil
}

func checkMachineNames(named []string) error {
	for i, name := range named {
		named[i] = strings.ToLower(strings.TrimSuffix(name, "."))
	}
	if err := setup.CheckHosts(named); err != nil {
		return shell.Usagef("give each name or address once, without user, scheme or port", "%s", err.Error())
	}
	return nil
}

func (f *fleetApp) checkGrowth(o *growFlags) (err error) {
	if len(o.Machines) == 0 {
		if o.cancel {
			return nil
		}
		return shell.Usagef("see: forgeyard fleet grow --help", "name the new machines")
	}
	if err := checkMachineNames(o.Machines); err != nil {
		return err
	}
	if o.Private, err = parsePrivateNetwork(o.private); err != nil {
		return err
	}
	if !o.Private.IsValid() {
		o.Database.Admin = cmp.Or(o.Database.Admin, f.IO.Getenv(adminURLVariable))
	}
	o.Database.Admin = strings.TrimSpace(o.Database.Admin)
	normalizeURLs(&o.Database.Admin)
	balancers := services.Balancers{ProxyProtocol: o.Balancers}
	_, invalid := balancers.ProxyProtocolRanges()
	if err := errors.Join(invalid, balancers.CheckPrefixLengths()); err != nil {
		return shell.Usagef("for example --balancer 10.0.0.2", "--balancer: %s", err.Error())
	}
	_, err = config.Load(config.Options{Flags: map[string]string{"cas.url": o.Store}})
	return err
}

func (f *fleetApp) grow(ctx context.Context, o growFlags) error {
	in, err := f.installer()
	if err != nil {
		return err
	}
	if in.Folder, err = setup.OpenDuringGrowth(in.Folder.Dir); err != nil {
		return err
	}
	if o.cancel {
		if err := f.growing(in).Cancel(ctx); err != nil {
			return err
		}
		return f.done(in.Folder.Hosts, "the growth is given up, and the server is as it was; "+
			"the installed packages and the files in the bucket remain")
	}
	if progress, _ := in.Folder.Growth(); !progress.Copied { // The growth reports an unreadable record.
		console := setup.Init{Fleet: in.Folder, Console: o.Console}
		if err := f.checkConsoleFlag(ctx, &console); err != nil {
			return err
		}
		o.Console = console.Console
	}
	if o.dryRun {
		plan, err := f.growing(in).Plan(ctx, o.Options)
		if err != nil {
			return err
		}
		lines := append(describeGrowth(plan), "all machines are ready; nothing was changed")
		return f.printLines(growthPlanDocument{shell.APIVersion, "FleetGrowthPlan", plan}, plan.Machines, lines)
	}
	done, err := f.growing(in).Grow(ctx, o.Options, func(ctx context.Context, plan grow.Plan) error {
		// After the switch nothing is left to decide, and the daemon may be down.
		return f.confirm(ctx, o.yes || plan.Switched, strings.Join(describeGrowth(plan), "\n"), "Grow the fleet?")
	})
	if err != nil {
		return err
	}
	return f.printLines(growthDocument{shell.APIVersion, "FleetGrowth", done}, done.Machines, describeGrown(done))
}

func describeGrowth(p grow.Plan) (lines []string) {
	for _, host := range p.Machines {
		var gets []string
		if slices.Contains(p.New, host) {
			gets = append(gets, "a daemon and a host")
		}
		if address := p.Patroni[host]; address.IsValid() {
			gets = append(gets, "Patroni at "+address.String())
		}
		if packages := p.Packages[host]; packages != nil {
			gets = append(gets, "the packages that it lacks")
		}
		lines = append(lines, host+": "+cmp.Or(strings.Join(gets, ", "), "stays"))
	}
	if p.Database != "" {
		lines = append(lines, "the fleet's own database moves to "+p.Database)
	}
	if p.Store != "" {
		lines = append(lines, "the artifact store moves to "+p.Store)
	}
	return append(lines, p.Notes...)
}

func describeGrown(o grow.Outcome) (lines []string) {
	for _, note := range o.Notes {
		lines = append(lines, "note: "+note)
	}
	balancer := fmt.Sprintf("your balancer: forward TCP 80 and 443 to the hosts, check HTTP on port 80 at %s "+
		"every 5 s with three misses, and turn the PROXY protocol on", services.ReadyPath)
	if o.Balancers == nil {
		balancer += " after repeating this command with --balancer ADDRESS"
	}
	lines = append(lines, balancer, fmt.Sprintf("grown: the daemons, their database and their store survive "+
		"the loss of any one of %s", strings.Join(o.Machines, ", ")))
	return append(lines, o.Spread.Lines()...)
}

func (f *fleetApp) printLines(doc any, hosts, lines []string) error {
	return f.Print(shell.Result{Doc: doc, Names: machineNames(hosts), Draw: func(p *shell.Painter) {
		for _, line := range lines {
			p.Prose("%s", f.Advice(line))
		}
	}})
}

// explainSurvey prints the firewall rules of a refused survey, as one block for each machine. It returns the error.
func (f *fleetApp) explainSurvey(err error) error {
	refusal, isSurvey := errors.AsType[*survey.Refusal](err)
	if !isSurvey || refusal.Firewall == nil {
		return err
	}
	doc := surveyDocument{shell.APIVersion, "FleetSurvey", refusal.Verdict}
	unprinted := f.Print(shell.Result{Doc: doc, Draw: func(p *shell.Painter) {
		for _, rules := range refusal.Firewall {
			p.Line("%s", p.Warn("on "+rules.Host+":"))
			for _, command := range rules.Commands {
				p.Line("  %s", command)
			}
		}
	}})
	return errors.Join(err, unprinted)
}

// copyStoreCommand is what fleet grow runs on the server as the daemon's user.
func (f *fleetApp) copyStoreCommand() *cobra.Command {
	return &cobra.Command{
		Use: copyStoreName, Short: "Copy the artifact store for forgeyard fleet grow", Hidden: true,
		Args: shell.NoArguments,
		RunE: func(c *cobra.Command, _ []string) error {
			var request grow.StoreCopy
			if err := json.NewDecoder(f.IO.In).Decode(&request); err != nil {
				return shell.Usagef("see: forgeyard fleet grow --help", "the request cannot be read")
			}
			damaged, err := request.Run(c.Context())
			if err == nil && damaged > 0 {
				_, err = fmt.Fprintln(f.IO.Out, "damaged", damaged)
			}
			return err
		},
	}
}

const copyStoreName = "copy-store"
