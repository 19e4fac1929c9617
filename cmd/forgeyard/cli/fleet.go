// This file defines the group forgeyard fleet, and its commands that bring the machines up to date with the folder.

package cli

import (
	"context"
	"fmt"
	"math"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/apply"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/patroni"
	fleetplan "github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/plan"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	runs "github.com/forgeyard/forgeyard/roles/runner/model"
)

const useThisFolderFlag = "use-this-folder"

// fleetApp holds the flags that the `forgeyard fleet` subcommands share.
type fleetApp struct {
	*app
	dir           string
	jobWait       time.Duration
	overwrite     bool
	useThisFolder bool
	absent        uint     // absent is how many unreachable machines the command may skip and still succeed.
	leftOut       []string // leftOut lists the machines that the command has skipped, because they are off.
}

type fleetPlanDocument struct {
	APIVersion string `json:"apiVersion"`
	Kind       string `json:"kind"`
	fleetplan.Plan
}

type fleetChangeDocument struct {
	APIVersion string   `json:"apiVersion"`
	Kind       string   `json:"kind"`
	Hosts      []string `json:"hosts"`
	LeftOut    []string `json:"left_out,omitempty"`
}

func (a *app) fleetCommand() *cobra.Command {
	f := &fleetApp{app: a}
	c := shell.Group(&cobra.Command{
		Use: "fleet", Short: "Install, grow, upgrade, reboot, back up and restore a fleet",
		Long: "Make the machines match the folder that forgeyard init wrote. It logs in to each machine with your ssh, " +
			"as root or with sudo without a password; the machine on which it runs needs no ssh. " +
			"Repeat an interrupted command to continue it.",
	})
	c.PersistentFlags().StringVar(&f.dir, "dir", shell.DefaultFolder, "the `folder` that forgeyard init wrote")
	c.PersistentFlags().DurationVar(&f.jobWait, "job-wait", time.Hour, "how long to wait for an agent's jobs before giving up")
	c.PersistentFlags().BoolVar(&f.useThisFolder, useThisFolderFlag, false,
		"continue although another copy of the folder has changed the fleet, and undo its changes")
	for _, leavesOut := range []*cobra.Command{f.applyCommand(), f.addCommand(), f.moveCommand(), f.renewCommand()} {
		c.AddCommand(f.absentFlag(leavesOut))
	}
	c.AddCommand(f.upgradeCommand(), f.removeCommand(), f.growCommand(), f.replaceCommand(), f.adoptCommand())
	a.backUpFolderAfter(c, "dir", ".")
	c.AddCommand(f.planCommand(), f.absentFlag(f.rebootCommand()), f.backupCommand(), f.restoreCommand())
	c.AddCommand(f.copyStoreCommand())
	return c
}

// installer returns the access to a fleet whose folder has not been read yet.
func (f *fleetApp) installer() (in installer.Fleet, err error) {
	in = installer.Real()
	in.Note = f.Note
	in.Show = func(text string) {
		for line := range strings.Lines(text) {
			fmt.Fprintln(f.IO.Err, "  | "+shell.Clean(strings.TrimRight(line, "\r\n")))
		}
	}
	in.UseThisFolder = f.useThisFolder
	in.LeftOut = func(host string) { f.leftOut = append(f.leftOut, host) }
	in.Folder.Dir, err = filepath.Abs(userinput.Path(f.dir))
	return in, err
}

func (f *fleetApp) applyOptions() apply.Options {
	return apply.Options{Overwrite: f.overwrite, JobWait: f.jobWait}
}

// changing returns the command that changes a fleet's machines.
func (f *fleetApp) changing(in installer.Fleet) apply.Command {
	return apply.Command{Fleet: in, Database: apply.Postgres{}, Options: f.applyOptions()}
}

// open reads the fleet's folder, and checks the machine names that the user gave. No names means all machines.
func (f *fleetApp) open(named []string) (in installer.Fleet, hosts []string, err error) {
	if in, err = f.installer(); err != nil {
		return in, nil, err
	}
	if in.Folder, err = setup.Open(in.Folder.Dir); err != nil {
		return in, nil, err
	}
	hosts, err = in.Select(named)
	return in, hosts, err
}

// reached returns the hosts that the command has not skipped as unreachable.
func (f *fleetApp) reached(hosts []string) []string {
	return slices.DeleteFunc(slices.Clone(hosts), func(host string) bool { return slices.Contains(f.leftOut, host) })
}

func (f *fleetApp) done(hosts []string, text string) error {
	if f.leftOut != nil {
		text = "left out: " + strings.Join(f.leftOut, ", ") + "; " + text
	}
	err := f.Print(shell.Result{
		Doc: fleetChangeDocument{shell.APIVersion, "FleetChange", f.reached(hosts), f.leftOut}, Names: machineNames(f.reached(hosts)),
		Draw: func(p *shell.Painter) { p.Prose("%s", f.Advice(text)) },
	})
	if err != nil {
		return err
	}
	return f.checkLeftOut()
}

var errLeftOut = &access.Fault{Code: "FY-FLEET-008"}

// checkLeftOut returns an error if the command has skipped more unreachable machines than --absent allows.
func (f *fleetApp) checkLeftOut() error {
	if uint(len(f.leftOut)) <= f.absent {
		return nil
	}
	return errLeftOut.Because("the command could not reach %s; it has finished on all other machines", strings.Join(f.leftOut, ", ")).
		Hinted("switch on each skipped machine, then run the command shown in the warning about it above")
}

func (f *fleetApp) absentFlag(c *cobra.Command) *cobra.Command {
	c.Flags().UintVar(&f.absent, "absent", 0, "succeed although this `number` of machines are off and were left out")
	return c
}

// onThisFleet returns a command line that runs the given API command against this folder's fleet, even if the shell currently selects another fleet.
func (f *fleetApp) onThisFleet(command string) string {
	if load := f.LoadVariables(f.dir); load != "" {
		return load + " && " + command
	}
	return command
}

// confirm asks the user to confirm a change to machines. With --yes it does not ask, but still prints each line of the consequences.
func (f *fleetApp) confirm(ctx context.Context, yes bool, consequences, question string) error {
	if yes {
		for line := range strings.SplitSeq(consequences, "\n") {
			f.Note("%s", line)
		}
	}
	return f.Confirm(ctx, yes, consequences, question)
}

func machineNames(hosts []string) (names []string) {
	for _, host := range hosts {
		names = append(names, "machine/"+host)
	}
	return names
}

func (f *fleetApp) overwriteFlag(c *cobra.Command) *cobra.Command {
	c.Flags().BoolVar(&f.overwrite, "overwrite", false, "replace files that were edited on a machine")
	return c
}

func (f *fleetApp) planCommand() *cobra.Command {
	return f.overwriteFlag(&cobra.Command{
		Use: "plan [MACHINE…]", Short: "Show how the machines differ from the fleet's folder", Args: shell.Args(0, -1, "[MACHINE…]"),
		Long: "Show the files that apply would change and the units that it would restart. It changes no machine, and exits 5 if apply would refuse.",
		RunE: func(c *cobra.Command, named []string) error {
			in, hosts, err := f.open(named)
			if err != nil {
				return err
			}
			plan, err := f.changing(in).Plan(c.Context(), hosts)
			if err != nil {
				return err
			}
			if p, exists := in.Folder.Patroni(); exists {
				pending, err := patroni.Cluster{Fleet: in, Patroni: p}.Pending(c.Context())
				if err != nil {
					return err
				}
				plan.Notes = append(plan.Notes, pending...)
			}
			err = f.Print(shell.Result{
				Doc: fleetPlanDocument{shell.APIVersion, "FleetPlan", plan}, Names: machineNames(hosts), Draw: func(p *shell.Painter) {
					f.drawPlan(p, plan)
				},
			})
			if err == nil && len(plan.Problems) > 0 {
				return shell.Verdict{Code: shell.ExitRefused}
			}
			return err
		},
	})
}

func (f *fleetApp) drawPlan(p *shell.Painter, plan fleetplan.Plan) {
	for _, h := range plan.Hosts {
		switch {
		case h.Problem != "":
			p.Line("%s  %s", h.Host, p.Bad("blocked"))
		case h.New:
			p.Line("%s  %s", h.Host, p.Warn("install"))
			h.Changes = nil
		case h.Current():
			p.Line("%s  %s", h.Host, p.Good("up to date"))
		default:
			p.Line("%s  %s", h.Host, p.Warn("change"))
		}
		for _, c := range h.Changes {
			p.Line("  %-8s %s%s", string(c.Action), c.Path, map[fleetplan.Action]string{fleetplan.Keep: " (edited on the machine)"}[c.Action])
			for _, line := range c.Lines {
				p.Line("    %s", line)
			}
		}
		drawRenewals(p, h.Renew)
		for _, unit := range h.Start {
			p.Line("  start    %s", string(unit))
		}
		for _, unit := range h.Restart {
			p.Line("  restart  %s", string(unit))
		}
		for _, note := range h.Notes {
			p.Hanging(11, "  note     %s", f.Advice(note))
		}
	}
	if len(plan.Renew) > 0 {
		p.Line("this folder  %s", p.Warn("change"))
		drawRenewals(p, plan.Renew)
	}
	for _, note := range plan.Notes {
		p.Prose("note: %s", f.Advice(note))
	}
	for _, problem := range plan.Problems {
		p.Prose("%s: %s", p.Bad("problem"), f.Advice(problem))
	}
}

func drawRenewals(p *shell.Painter, renewals []fleetplan.Renewal) {
	for _, r := range renewals {
		p.Line("  renew    %s (valid until %s)", r.Path, r.Expires.Format(time.DateOnly))
	}
}

func (f *fleetApp) applyCommand() *cobra.Command {
	return f.overwriteFlag(&cobra.Command{
		Use: "apply [MACHINE…]", Short: "Install what differs, and restart one machine at a time", Args: shell.Args(0, -1, "[MACHINE…]"),
		Long: "Install what differs from the folder. A daemon is restarted when the quorum holds without it, and an agent when its jobs have ended. " +
			"The next machine is changed only when this one is ready. A new machine gets the binary that the daemons run. " +
			"Certificates that are past half of their life are renewed.",
		Example: "  forgeyard fleet apply\n  forgeyard fleet apply 10.0.0.21",
		RunE:    func(c *cobra.Command, named []string) error { return f.apply(c.Context(), named, setup.Fleet{}, nil) },
	})
}

// apply updates the machines in `named` to match the fleet folder. If none are named, it adds the
// machines in `more` to the fleet, and updates all machines. The hosts in `more` get the given labels.
func (f *fleetApp) apply(ctx context.Context, named []string, more setup.Fleet, labels []string) error {
	in, hosts, err := f.open(named)
	if err != nil {
		return err
	}
	if err := f.checkConsoleSetting(ctx, in.Folder); err != nil {
		return err
	}
	if p, _ := in.Folder.Patroni(); p.Err() != nil {
		return p.Err()
	}
	if len(named) > 0 {
		err = f.changing(in).Apply(ctx, hosts)
	} else {
		hosts, err = f.changing(in).ApplyAll(ctx, more)
	}
	if err == nil { // A new host needs HAProxy before its labels start an application.
		err = f.updatePatroni(ctx)
	}
	if err == nil && len(named) == 0 && f.leftOut == nil {
		err = f.completeAddresses(ctx)
	}
	if err == nil && len(labels) > 0 {
		var notes []string
		notes, err = installer.Label(ctx, in, more.DeployHosts, labels)
		for _, note := range notes {
			f.Note("note: %s", note)
		}
	}
	if err != nil {
		return err
	}
	return f.done(hosts, "up to date: "+strings.Join(f.reached(hosts), ", "))
}

// updatePatroni reads the folder again, because the command may have added a host.
func (f *fleetApp) updatePatroni(ctx context.Context) error {
	in, _, err := f.open(nil)
	if err != nil {
		return err
	}
	return f.growing(in).UpdatePatroni(ctx)
}

func (f *fleetApp) completeAddresses(ctx context.Context) error {
	in, _, err := f.open(nil)
	if err != nil {
		return err
	}
	return f.growing(in).CompleteAddresses(ctx)
}

func (f *fleetApp) addCommand() *cobra.Command {
	kinds := []string{"daemon", "agent", "deploy-host"}
	var trusted bool
	var labels []string
	c := &cobra.Command{
		Use: "add daemon|agent|deploy-host MACHINE…", Short: "Add machines to fleet.yaml, and apply it",
		Args: shell.Args(2, -1, "daemon|agent|deploy-host MACHINE…"),
		Long: "Add machines to fleet.yaml, and apply the folder to the whole fleet. " +
			"A new daemon changes the address lists of the other daemons and the agents, so they restart one at a time.",
		Example: "  forgeyard fleet add agent 10.0.0.22 10.0.0.23", ValidArgs: kinds,
		RunE: func(c *cobra.Command, given []string) error {
			kind := slices.Index(kinds, given[0])
			if kind < 0 {
				return shell.Usagef("choose one of "+strings.Join(kinds, ", "), "unknown kind of machine %q", given[0])
			}
			if err := setup.CheckHosts(given[1:]); err != nil {
				return shell.Usagef("give each name or address once, without user, scheme or port", "%s", err.Error())
			}
			if _, _, err := f.open(nil); err != nil {
				return err
			}
			var more setup.Fleet
			*[]*[]string{&more.Hosts, &more.Agents, &more.DeployHosts}[kind] = given[1:]
			if trusted {
				more.TrustedAgents = more.Agents
				if more.Agents == nil {
					return shell.Usagef("leave it out", "--trusted is for agents")
				}
			}
			if labels != nil && more.DeployHosts == nil {
				return shell.Usagef("an agent's labels are among its flags in fleet.yaml", "--label is for deploy hosts")
			}
			if err := runs.ValidateLabels(labels); err != nil {
				return shell.Usagef("for example --label env=production", "%s", err.Error())
			}
			// Unless a daemon is being added, tolerate unreachable machines by default. A new host does not affect
			// the other machines, and often replaces one that is down.
			if more.Hosts == nil && !c.Flags().Changed("absent") {
				f.absent = math.MaxUint
			}
			return f.apply(c.Context(), nil, more, labels)
		},
	}
	c.Flags().StringSliceVar(&labels, "label", nil, "give the new deploy hosts these `labels`, such as env=production")
	c.Flags().BoolVar(&trusted, "trusted", false, "also run a second agent there, under a user of its own, which gets stored secrets")
	return c
}

func (f *fleetApp) renewCommand() *cobra.Command {
	var secrets bool
	c := &cobra.Command{
		Use: "renew [MACHINE…]", Short: "Issue and install new certificates, without a restart", Args: shell.Args(0, -1, "[MACHINE…]"),
		Long: "Issue new certificates for the machines, and install them. " +
			"Without MACHINE the admin's certificate is renewed too, and so is Patroni's. " +
			"It also works after they have expired.",
		RunE: func(c *cobra.Command, named []string) error {
			if secrets {
				return f.rotateSecretKey(c.Context(), named)
			}
			in, hosts, err := f.open(named)
			if err != nil {
				return err
			}
			if err := f.changing(in).Renew(c.Context(), hosts, len(named) == 0); err != nil {
				return err
			}
			if p, exists := in.Folder.Patroni(); exists && len(named) == 0 {
				if err := p.RenewCertificate(); err != nil {
					return err
				}
				if err := f.updatePatroni(c.Context()); err != nil {
					return err
				}
			}
			return f.done(hosts, "renewed the certificates of "+strings.Join(f.reached(hosts), ", ")+
				"; to see when they expire: "+f.onThisFleet("forgeyard pki status"))
		},
	}
	c.Flags().BoolVar(&secrets, "secrets", false, "rotate the encryption key of stored secrets instead of renewing certificates")
	return c
}
