// This file implements forgeyard fleet restore.

package cli

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/render"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/restore"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

type restoreFlags struct {
	restore.Options
	replace                      []string
	repository, secrets, confirm string
	private                      string
	dryRun, folderOnly           bool
}

type restorePlanDocument struct {
	APIVersion string `json:"apiVersion"`
	Kind       string `json:"kind"`
	restore.Summary
}

type restoredDocument struct {
	APIVersion string `json:"apiVersion"`
	Kind       string `json:"kind"`
	restore.Outcome
}

func (f *fleetApp) restoreCommand() *cobra.Command {
	var o restoreFlags
	c := &cobra.Command{
		Use: "restore RECOVERY-FILE", Short: "Bring a lost fleet back from its backup", Args: shell.Args(1, 1, "RECOVERY-FILE"),
		Long: "Restore the fleet's folder, database and artifact store. Install Forgeyard on new machines, and reconnect the surviving ones. " +
			"With --data it also restores every environment that has a backup, and starts the others on empty volumes; " +
			"it never replaces files that a host has. Without --data it prints those steps. " +
			"A fleet with Patroni gets that again, and needs no --postgres. " +
			"It refuses a database that is not empty, and a fleet that still runs. This machine needs restic, pg_restore, and room for the snapshot.",
		Example: "  forgeyard fleet restore shop.recovery --dry-run\n" +
			"  forgeyard fleet restore shop.recovery --postgres local --data\n" +
			"  forgeyard fleet restore shop.recovery \\\n      --postgres postgres://admin:PASSWORD@db.example.org/postgres",
		RunE: func(c *cobra.Command, given []string) error {
			in, err := f.installer()
			if err != nil {
				return err
			}
			if err := f.checkRestore(c.Context(), &o, userinput.Path(given[0])); err != nil {
				return err
			}
			o.OnThisServer = o.Database.Admin == setup.LocalPostgres && !o.dryRun && !o.folderOnly
			o.Apply = f.applyOptions()
			daemonsRun := false
			err = f.withAdmin(c.Context(), &o.Database, func() error {
				r, err := restore.New(in, restore.Postgres{}, restore.Repository{}, o.Options)
				if err != nil {
					return err
				}
				defer func() { daemonsRun = r.DaemonsRun() }()
				if err := f.restore(c.Context(), r, o); err != nil {
					_ = r.Close() // The error is ignored, because the next restore deletes any leftover files.
					return err
				}
				return r.Close()
			})
			if errors.Is(err, setup.ErrNoDatabase) {
				return shell.Usagef("give an administrator's URL, or the word local for this machine's; "+
					"for a drill, add --dry-run", "--postgres is needed")
			}
			err = f.explainSurvey(err)
			if !daemonsRun || c.Context().Err() != nil {
				return err
			}
			if !o.OnThisServer {
				f.rememberOwnFleet(c.Context(), in)
				return err
			}
			// The restored daemons are running, so save the fleet for later commands even if an environment failed to restore.
			f.rememberFleet(in.Folder.Dir)
			if unretained := installer.RetainPrograms(c.Context(), in); err == nil {
				return unretained
			}
			return err
		},
	}
	flags := c.Flags()
	databaseFlags(flags, &o.Database)
	name := flags.Lookup("database")
	o.Database.Name, name.DefValue, name.Usage = "", "", name.Usage+" (default: its old name)"
	flags.StringArrayVar(&o.replace, "replace", nil,
		"give a machine another name or address, as `OLD=NEW`; with an empty NEW, restore without that machine")
	flags.StringVar(&o.Store, "cas", "", "new `URL` of the artifact store, into which the snapshot's files are copied")
	flags.StringVar(&o.private, "private", "", "private `network` of Patroni's new machines (default: the old one)")
	flags.StringVar(&o.Snapshot, "snapshot", "", "`id` of the snapshot (default: the newest)")
	flags.StringVar(&o.secrets, "secrets", "", ".env `file` with new keys for the bucket")
	flags.StringVar(&o.repository, "repository", "", "new `address` of the repository")
	flags.StringVar(&o.Binary, "binary", "", "`file` with the Linux binary for the machines "+
		"(default: that of the snapshot, or this one if the snapshot's feature version is below 12)")
	flags.StringVar(&o.confirm, "confirm", "",
		"confirm with the fleet's `name` instead of typing it; that is forgeyard, unless init got a --name")
	flags.BoolVar(&o.dryRun, "dry-run", false, "only plan, and verify the whole snapshot; with --postgres, also load it into a scratch database")
	flags.BoolVar(&o.folderOnly, "folder-only", false, "restore only the fleet's folder, for a fleet that is still running")
	flags.BoolVar(&o.Data, "data", false, "also restore the environments' data, dependencies first, and wait until all are healthy")
	flags.BoolVar(&o.StartOver, "start-over", false,
		"give up an unfinished restore, and begin again from a snapshot that the old fleet has taken since")
	c.MarkFlagsMutuallyExclusive("dry-run", "folder-only", "start-over")
	c.MarkFlagsMutuallyExclusive("data", "folder-only")
	c.MarkFlagsMutuallyExclusive("cas", "folder-only")
	return f.overwriteFlag(c)
}

// rememberOwnFleet makes a restored fleet the default if this machine is one of its daemons. Any other machine keeps
// its default, because the restore may be a rehearsal.
func (f *fleetApp) rememberOwnFleet(ctx context.Context, in installer.Fleet) {
	folder, err := setup.Open(in.Folder.Dir)
	isThisMachine := func(host string) bool { return in.IsThisMachine(ctx, host) }
	if err == nil && slices.ContainsFunc(folder.Hosts, isThisMachine) {
		f.rememberFleet(folder.Dir)
	}
}

func (f *fleetApp) checkRestore(ctx context.Context, o *restoreFlags, file string) (err error) {
	if o.Recovery, err = shell.UntilInterrupted(ctx, func() (setup.Recovery, error) { return setup.ReadRecovery(file) }); err != nil {
		return err
	}
	if o.Replace, err = parseReplacements(o.replace); err != nil {
		return shell.Usagef("for example --replace 10.0.0.11=10.0.0.14", "--replace: %s", err.Error())
	}
	if _, err := config.Load(config.Options{Flags: map[string]string{"cas.url": o.Store}}); err != nil {
		return err
	}
	if o.Binary != "" {
		_, err = readImage(o.Binary)
	}
	if err != nil {
		return err
	}
	if err := f.checkDatabaseFlags(&o.Database); err != nil {
		return err
	}
	if o.OtherPassword, err = f.changeRepository(ctx, &o.Recovery, o.repository, o.secrets); err != nil {
		return err
	}
	o.Private, err = parsePrivateNetwork(o.private)
	return err
}

func parseReplacements(pairs []string) (map[string]string, error) {
	replaced := map[string]string{}
	var all []string
	for _, pair := range pairs {
		old, name, found := strings.Cut(pair, "=")
		if !found {
			return nil, errors.New("write OLD=NEW")
		}
		replaced[strings.Trim(old, " []")], all = strings.Trim(name, " []"), append(all, old)
		if name != "" {
			all = append(all, name)
		}
	}
	return replaced, setup.CheckHosts(all)
}

func (f *fleetApp) restore(ctx context.Context, r *restore.Restore, o restoreFlags) error {
	if o.dryRun || o.folderOnly {
		read, headline := r.Drill, "the whole snapshot is read and verified; nothing was changed"
		if o.folderOnly {
			read, headline = r.FolderOnly, "wrote "+f.dir+"; compare it with the machines: forgeyard fleet plan"
		}
		plan, err := read(ctx)
		if err != nil {
			return err
		}
		return f.printRestorePlan(plan, headline)
	}
	confirm := func(plan restore.Summary) error { return f.confirmRestore(ctx, plan, o.confirm) }
	return r.Run(ctx, confirm, func(done restore.Outcome) error {
		if o.secrets+o.repository != "" {
			done.Notes = append(done.Notes, "replace the recovery file in your password manager with "+setup.Fleet{Dir: f.dir}.Backup().RecoveryFile())
		}
		return f.printRestored(done)
	})
}

func (f *fleetApp) confirmRestore(ctx context.Context, plan restore.Summary, name string) (err error) {
	// Do not print the plan if --confirm is combined with structured output, because scripts expect a single document.
	if name == "" || !f.Structured() {
		err = f.printRestorePlan(plan, "plan: restore the fleet "+plan.Name)
	}
	if err == nil && name == "" {
		name, err = f.AskForName(ctx, "the restored fleet takes over the hosts and the backups, so the old daemons must stay stopped", plan.Name)
	}
	if err == nil && name != plan.Name {
		return &shell.Refusal{Message: fmt.Sprintf("the cluster's name is %s; nothing was changed", plan.Name), Hint: "give that name with --confirm"}
	}
	return err
}

func takenText(at time.Time) string {
	return fmt.Sprintf("%s (%s)", shell.Stamp(at), shell.Ago(max(0, time.Since(at).Milliseconds())))
}

func (f *fleetApp) printRestorePlan(plan restore.Summary, headline string) error {
	s, doc := plan.Snapshot, restorePlanDocument{shell.APIVersion, "FleetRestorePlan", plan}
	return f.Print(shell.Result{Doc: doc, Names: []string{"snapshot/" + s.ID}, Draw: func(p *shell.Painter) {
		row := func(name, format string, args ...any) { p.Hanging(12, "  %-9s %s", name, fmt.Sprintf(format, args...)) }
		p.Prose("%s", f.Advice(headline))
		row("snapshot", "%s of %s, %s", s.ID, takenText(s.Time), shell.BytesText(s.Bytes))
		row("versions", "Forgeyard %s for %s, PostgreSQL %d", s.Build, plan.Platform, plan.PostgreSQL)
		if plan.Database != "" {
			row("database", "%s", plan.Database)
		}
		for _, host := range slices.Sorted(maps.Keys(plan.Machines)) {
			row("machine", "%s %s", host, plan.Machines[host])
		}
		for _, note := range plan.Notes {
			row("note", "%s", note)
		}
		drawUfwRules(p, plan.Firewall)
	}})
}

func (f *fleetApp) printRestored(done restore.Outcome) error {
	doc := restoredDocument{shell.APIVersion, "FleetRestore", done}
	return f.Print(shell.Result{Doc: doc, Names: []string{"snapshot/" + done.Snapshot.ID}, Draw: func(p *shell.Painter) {
		if len(done.Revived) > 0 {
			p.Prose("healthy: %s", strings.Join(done.Revived, ", "))
		}
		if len(done.Missing) > 0 {
			p.Prose("not running yet: %s", strings.Join(done.Missing, ", "))
		}
		for _, name := range slices.Sorted(maps.Keys(done.Data)) {
			p.Prose("data: %s has its snapshot %s", name, done.Data[name])
		}
		if !done.Moved {
			p.Prose("lost: every change to the fleet since %s, and what a restored environment wrote after its own snapshot. "+
				"If you have revoked a token or a certificate since then, revoke it again.", takenText(done.Snapshot.Time))
		}
		for _, note := range done.Notes {
			p.Prose("note: %s", f.Advice(note))
		}
		drawUfwRules(p, done.Firewall)
		p.Line("next:")
		for _, command := range append([]string{". " + render.Path(userinput.Path(f.dir)) + "/env"}, done.Commands...) {
			p.Line("  %s", command)
		}
		switch names := strings.Join(done.Domains, ", "); {
		case names == "" || !done.Finished:
		case done.Moved:
			p.Prose("then point these names at the new server: %s", names)
		default:
			p.Prose("if an address has changed, point these names at the new one: %s", names)
		}
		if done.Moved && done.Finished {
			p.Prose("later, on the old server: forgeyard fleet remove --here")
		}
		if done.Finished {
			p.Prose("%s: the fleet runs again from the snapshot %s, and has begun its next backup", p.Good("restored"), done.Snapshot.ID)
		} else {
			p.Prose("%s: the daemons run again from the snapshot %s, but a later step has failed", p.Warn("unfinished"), done.Snapshot.ID)
		}
	}})
}
