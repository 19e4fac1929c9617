// This file implements forgeyard env backup, restore, move and home, and what the status says about an environment's
// data.

package servicecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/deliverycmd"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/render"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func (a *app) envBackupCommand(read VariablesReader) *cobra.Command {
	var create, list, check, drill, accept, detach bool
	var secretsFile string
	act := func(ctx context.Context, name string) error {
		switch {
		case list:
			return a.listSnapshots(ctx, name)
		case check:
			return a.runTask(ctx, name, model.BackupCheckTask, !detach)
		case drill:
			return a.drill(ctx, name, !detach)
		case create:
			if err := a.prepareBackup(ctx, name, model.BackupInitTask, "the repository was not created"); err != nil {
				return err
			}
			a.Note("the repository is ready; %s", a.adviseOnPassword(ctx))
		case accept:
			if err := a.prepareBackup(ctx, name, model.BackupAcceptTask, "nothing was accepted"); err != nil {
				return err
			}
			a.Note("the current data is accepted as correct, so backups will resume deleting old snapshots")
		}
		return a.backUp(ctx, name, !detach)
	}
	run := func(ctx context.Context, name string) error {
		if secretsFile == "" {
			return act(ctx, name)
		}
		return a.withBackupSecrets(ctx, name, secretsFile, read, func() error { return act(ctx, name) })
	}
	c := &cobra.Command{
		Use: "backup ENV", Short: "Back up the volumes now, or list the snapshots", Args: shell.Args(1, 1, "ENV"),
		Long: "Back up an environment to the repository that its file names under backup, and wait for the result. " +
			"The backup is the task " + model.BackupTask + ", so forgeyard env tasks shows its history and cancels it.",
		Example: "  forgeyard env backup db/production --init\n  forgeyard env backup db/production\n  forgeyard env backup db/production --list\n" +
			"  forgeyard env backup db/production --drill",
		RunE: withEnv(func(c *cobra.Command, name string, _ []string) error {
			return a.withinTimeout(c, name, func() error { return run(c.Context(), name) })
		}),
	}
	c.Flags().BoolVar(&create, "init", false, "create the repository first, unless it exists")
	c.Flags().BoolVar(&accept, "accept", false,
		"declare that the present data is right, after a warning that a snapshot has shrunk, that a check or a "+
			"drill has failed, or that another fleet writes to the repository; old snapshots are then deleted again")
	c.Flags().BoolVar(&list, "list", false, "only list the snapshots")
	c.Flags().BoolVar(&check, "check", false, "only check the repository and free unused space, as happens once a week")
	c.Flags().BoolVar(&drill, "drill", false, "only prove the newest snapshot: restore it beside the live service, check it, and delete the copy")
	shell.DetachFlag(c, &detach)
	c.Flags().StringVar(&secretsFile, "secrets", "", "first store the backup's secrets from this .env `file`, and none of its other variables")
	c.MarkFlagsMutuallyExclusive("init", "list", "check", "drill", "accept")
	return c
}

// adviseOnPassword says how the password of a new repository survives the loss of the fleet.
func (a *app) adviseOnPassword(ctx context.Context) string {
	const need = "no backup can be read without RESTIC_PASSWORD, "
	switch fleet, err := shell.Call(ctx, a.App, (*client.Client).FleetBackup); {
	case err != nil: // The caller may lack the permission.
		return need + "so make sure that the fleet is backed up, or keep a copy of the password outside of it"
	case fleet.Repository != "":
		return "the fleet's next backup includes its RESTIC_PASSWORD"
	}
	return need + "so set up forgeyard fleet backup, or keep a copy of the password outside of the fleet"
}

// prepareBackup runs a task that must precede the backup, and waits for it. If the task fails, the error message begins with the text in "failure".
func (a *app) prepareBackup(ctx context.Context, name, task, failure string) error {
	c, err := shell.Call3(ctx, a.App, (*client.Client).RunTask, "", name, task)
	if err == nil {
		c, err = a.awaitCommand(ctx, c)
	}
	if err != nil {
		return err
	}
	if c.State != model.CommandSucceeded {
		return errCommand.Because("%s: %s", failure, c.Reason).Hinted("the task's output: forgeyard env tasks %s --log %s", name, c.ID)
	}
	for _, warning := range c.Warnings() {
		a.Note("warning: %s", warning)
	}
	return nil
}

func (a *app) listSnapshots(ctx context.Context, name string) error {
	l, err := shell.Call1(ctx, a.App, (*client.Client).BackupSnapshots, name)
	if err != nil {
		return err
	}
	if l.Older > 0 {
		defer a.Note("%d older snapshots are not shown; list them with: restic -r REPOSITORY snapshots --host %s --tag forgeyard", l.Older, name)
	}
	var names []string
	var rows [][]shell.Cell
	for s, isInterim := range l.All() {
		holds, size := holdsOf(s), ""
		if isInterim {
			holds = "interim " + holds
		}
		if s.Bytes > 0 {
			size = render.Bytes(s.Bytes)
		}
		names = append(names, s.ID)
		rows = append(rows, shell.Cells(s.ID, shell.Stamp(s.Time), deliverycmd.Since(s.Time), holds, s.Version, size))
	}
	return a.Print(shell.Result{Doc: l, Names: names, Draw: func(p *shell.Painter) {
		if len(l.Spans) > 0 {
			defer p.Prose("Any moment %s can be restored too: forgeyard env restore %s --at TIME",
				model.LogStatus{Spans: l.Spans}.Restorable(shell.Stamp), name)
		}
		if rows == nil {
			p.Prose("This fleet has not backed up %s yet. forgeyard env restore still finds the newest snapshot that the repository has.", name)
			return
		}
		p.Table([]shell.Column{
			{Head: "SNAPSHOT"}, {Head: "TAKEN"}, {Head: "AGE", Drop: 3}, {Head: "HOLDS"}, {Head: "VERSION", Drop: 1}, {Head: "SIZE", Drop: 2},
		}, rows)
	}})
}

// restoreFlags holds the flags that `env restore` and `env move` share.
type restoreFlags struct {
	detach bool
	key    string
}

func (f *restoreFlags) add(c *cobra.Command) {
	shell.DetachFlag(c, &f.detach)
	c.Flags().StringVar(&f.key, "idempotency-key", "", "repeating the command with this key returns the same rollout")
}

// oldHomeFlag adds the flag that declares an absent home to be off.
func oldHomeFlag(c *cobra.Command, off *bool) {
	c.Flags().BoolVar(off, "old-home-is-off", false, "confirm that the absent host with the old data is switched off")
}

// confirmingOldHome sends a request by calling the given function. If the host that holds the data is absent, and off
// is false, it asks the user whether that host is off, and repeats the request. --yes does not answer that question.
func confirmingOldHome[T any](ctx context.Context, a *app, off bool, request func(off bool) (T, error)) (T, error) {
	answer, err := request(off)
	refusal, refused := errors.AsType[*client.Error](err)
	if !refused || refusal.Problem.Code != model.ErrOldHome.Code {
		return answer, err
	}
	warning := refusal.Problem.Message + "; if it is on and cut off from the fleet, it goes on taking writes, " +
		"and those are lost"
	if !a.canAsk() {
		return answer, &shell.Refusal{Message: warning, Hint: "switch it off, and add --old-home-is-off"}
	}
	if err := a.Confirm(ctx, false, warning, "Is it switched off, or permanently lost?"); err != nil {
		return answer, err
	}
	return request(true)
}

func (a *app) envRestoreCommand() *cobra.Command {
	var in model.RestoreRequest
	var flags restoreFlags
	var yes, skipBackup, dryRun bool
	var at, before string
	c := &cobra.Command{
		Use: "restore ENV [SNAPSHOT]", Short: "Replace the volumes by a backup, also on another host", Args: shell.Args(1, 2, "ENV [SNAPSHOT]"),
		Long: "Fill new volumes from a snapshot, by default the newest, while the service runs. Then start the " +
			"service on them. A dump is loaded beforehand if that is possible, and otherwise with the port closed. " +
			"The old volumes are set aside and backed up. If a step fails, they serve again. The applications on " +
			"that data refuse writes meanwhile, stop for the switch, and return with the version that fits. " +
			"With --at, a PostgreSQL goes back to any moment of the last seven days, and files to the last " +
			"snapshot before it.",
		Example: "  forgeyard env restore db/production --to 10.0.0.32\n" +
			"  forgeyard env restore db/production --at '2027-01-05 14:39:20'\n" +
			"  forgeyard env restore db/staging --from db/production --at 14:39",
		RunE: withEnv(func(c *cobra.Command, name string, snapshot []string) error {
			if err := refuseEmpty(c, "to", "from", "version", "at", "before"); err != nil {
				return err
			}
			in.Snapshot, in.To = shell.First(snapshot), hostName(in.To)
			if err := setMoment(&in, at); err != nil {
				return err
			}
			if err := a.setBefore(c.Context(), name, &in, before); err != nil {
				return err
			}
			if err := in.Validate(); err != nil {
				return err
			}
			if dryRun {
				return a.printRestorePlan(c.Context(), name, in)
			}
			warning := a.restoreLoss(c.Context(), name, in) + "; " + a.whatIsSetAside(c.Context(), name)
			if in.IfEmpty || in.TakeOver {
				warning = "if the database has no tables, it is filled from a snapshot of " + cmp.Or(in.From, name)
			}
			if in.TakeOver {
				warning = "this fleet's applications use the database, and no other fleet restores it; " + warning
			}
			if yes {
				a.progress("%s", warning)
			}
			if err := a.confirmFor(c.Context(), name, yes, warning, "Restore "+name+"?"); err != nil {
				return err
			}
			restore := (*client.Client).RestoreAndBackUp
			if skipBackup {
				restore = (*client.Client).RestoreEnvironment
			}
			r, err := confirmingOldHome(c.Context(), a, in.OldHomeIsOff, func(off bool) (model.Rollout, error) {
				in.OldHomeIsOff = off
				return shell.Call3(c.Context(), a.App, restore, flags.key, name, in)
			})
			if err != nil {
				return err
			}
			if in.TakeOver && !flags.detach {
				return a.awaitTakeOver(c, r)
			}
			return a.printRollout(c, r, !flags.detach, model.Live)
		}),
	}
	c.Flags().StringVar(&in.To, "to", "", "restore on this `host`, which then holds the data (default: the host that holds it now)")
	c.Flags().StringVar(&at, "at", "",
		"restore the data as it was at this `time`; its zone defaults to this computer's, and its date to today")
	c.Flags().StringVar(&before, "before", "", "restore the data as it was just before this `commit` of env changes")
	c.Flags().StringVar(&in.From, "from", "", "take the backup of this `environment`")
	c.Flags().StringVar(&in.Version, "version", "", "start this release (default: the one that is live or was live last, or else that of --from)")
	c.Flags().BoolVar(&in.IfEmpty, "if-empty", false,
		"for an external database: fail, and change nothing, if it has tables")
	c.Flags().BoolVar(&in.TakeOver, "take-over", false,
		"for an external database: make it this fleet's, and restore it only if it has no tables")
	c.Flags().IntVar(&in.Absent, "absent", 0,
		"go on although this `number` of an application's hosts is switched off (default: its rollout.absent)")
	c.Flags().BoolVar(&dryRun, "dry-run", false, "only say which data would be restored, and what that discards")
	c.Flags().BoolVar(&skipBackup, "skip-backup", false, "back up neither the replaced data nor the restored data")
	c.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask")
	oldHomeFlag(c, &in.OldHomeIsOff)
	flags.add(c)
	return c
}

func (a *app) envMoveCommand() *cobra.Command {
	var in model.MoveRequest
	var flags restoreFlags
	c := &cobra.Command{
		Use: "move ENV --to HOST", Short: "Take the service and its volumes to another host", Args: shell.Args(1, 1, "ENV"),
		Long: "Back up all volumes while the service runs, stop it, back up what has changed, and restore that on the other host. No write is lost. " +
			"The service is down from its stop until it has started there. If a step fails, the old host serves again.",
		Example: "  forgeyard env move db/production --to 10.0.0.32",
		RunE: withEnv(func(c *cobra.Command, name string, _ []string) error {
			if in.To = hostName(in.To); in.To == "" {
				return shell.Usagef("see: forgeyard host list", "name the host with --to")
			}
			r, err := shell.Call3(c.Context(), a.App, (*client.Client).MoveEnvironment, flags.key, name, in)
			if err != nil {
				return err
			}
			return a.printRollout(c, r, !flags.detach, model.Live)
		}),
	}
	c.Flags().StringVar(&in.To, "to", "", "the `host` that will hold the environment's data (its home)")
	flags.add(c)
	return c
}

func (a *app) envHomeCommand() *cobra.Command {
	var yes, isOff bool
	c := &cobra.Command{
		Use: "home ENV HOST", Short: "Make a host the environment's home, without copying its data", Args: shell.Args(2, 2, "ENV HOST"),
		Long: "Let a host run the service on the volumes that it has, which may be empty or outdated. The old home stops first, and keeps its volumes. " +
			"To take the data along, use forgeyard env move or forgeyard env restore.",
		Example: "  forgeyard env home db/production 10.0.0.32",
		RunE: withEnv(func(c *cobra.Command, name string, host []string) error {
			ctx, in := c.Context(), model.HomeRequest{Host: hostName(host[0])}
			warning := "nothing is copied, so the service starts on what " + in.Host + " has, or on empty volumes"
			if err := a.confirmFor(ctx, name, yes, warning, fmt.Sprintf("Make %s the home of %s?", in.Host, name)); err != nil {
				return err
			}
			e, err := confirmingOldHome(ctx, a, isOff, func(off bool) (model.Environment, error) {
				in.OldHomeIsOff = off
				return shell.Call2(ctx, a.App, (*client.Client).SetHome, name, in)
			})
			if err == nil {
				err = a.awaitHome(ctx, name, in.Host)
			}
			if err == nil {
				e, err = a.awaitServing(ctx, name, in.Host)
			}
			if err != nil {
				return err
			}
			return a.Print(environmentOutcome(e, in.Host+" is the home of "+name))
		}),
	}
	c.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask")
	oldHomeFlag(c, &isOff)
	return c
}

// awaitHome waits until the coordinator has recorded the new home, the host that holds the data.
func (a *app) awaitHome(ctx context.Context, name, host string) error {
	const patience = 30 * time.Second // This is longer than a failover takes.
	began := time.Now()
	return a.poll(ctx, name, func() (bool, string, error) {
		e, err := shell.Call1(ctx, a.App, (*client.Client).Environment, name)
		recorded := e.Data != nil && e.Data.Home == host
		if err == nil && !recorded && time.Since(began) > patience {
			err = model.ErrState.Because("%s has not become the environment's data host (home) within %s", host, patience).
				Hinted("see: forgeyard env status %s", name)
		}
		return recorded, "", err
	})
}

// awaitServing waits until the new home host runs the live version, if there is one, and returns the environment.
func (a *app) awaitServing(ctx context.Context, name, home string) (e model.Environment, err error) {
	began := time.Now()
	err = a.poll(ctx, name, func() (done bool, status string, err error) {
		if e, err = shell.Call1(ctx, a.App, (*client.Client).Environment, name); err != nil || !envops.IsStarted(e) {
			return true, "", err
		}
		h := envops.Host(e, home)
		h.Current = envops.Serves(h)
		if h.Current || mayYetSwitch(model.Rollout{State: model.Live, Hosts: []model.HostStatus{h}}, time.Since(began)) {
			return h.Current, "waiting for " + home + " to start the service", nil
		}
		return false, "", errNotSwitched.Because("%s now holds the environment's data, but is not serving: %s", home, cmp.Or(h.Problem, "it has not reported")).
			Hinted("see: forgeyard env status %s", name)
	})
	return e, err
}

// dataFacts returns the lines of the status about volumes, the home and backups. d may be nil.
func dataFacts(d *model.Data) (facts [][2]string) {
	if d == nil {
		return nil
	}
	volumes := slices.Clone(d.Volumes)
	for i, name := range volumes {
		if bytes := d.VolumeBytes[name]; bytes > 0 {
			volumes[i] += " " + render.Bytes(bytes)
		}
	}
	facts = [][2]string{{"home", d.Home}, {"volumes", strings.Join(volumes, ", ")}}
	if b := d.Backup; b != nil && b.Last != nil {
		facts = append(facts, [2]string{"backup", fmt.Sprintf("%s, %s, snapshot %s", deliverycmd.Since(b.Last.Time), render.Bytes(b.Last.Bytes), b.Last.ID)})
	} else if b != nil {
		facts = append(facts, [2]string{"backup", "none yet in " + b.Repository})
	}
	if b := d.Backup; b != nil && b.Interim != nil {
		taken := deliverycmd.Since(b.Interim.Time)
		facts = append(facts, [2]string{"changes", taken + ", interim snapshot " + b.Interim.ID})
	}
	if b := d.Backup; b != nil && b.Last != nil && b.Last.DatabaseBytes > 0 {
		facts = append(facts, [2]string{"size", render.Bytes(b.Last.DatabaseBytes) + " on its server at that backup"})
	}
	if b := d.Backup; b != nil && b.Drill != nil {
		facts = append(facts, [2]string{"drill", b.Drill.Summary(deliverycmd.Since)})
	}
	if b := d.Backup; b != nil {
		facts = append(facts, logFacts(b.Log)...)
	}
	for _, aside := range d.SetAside {
		facts = append(facts, [2]string{"set aside", fmt.Sprintf("%s on %s: %s", render.Bytes(aside.Bytes), aside.Host, aside.Path)})
	}
	for _, note := range d.Notes {
		facts = append(facts, [2]string{"note", note})
	}
	return facts
}

// volumesStay says what deleting the environment does with its volumes, or returns "" if it has none.
func volumesStay(e model.Environment) string {
	if e.Data == nil || len(e.Data.Volumes) == 0 {
		return ""
	}
	if e.Settings.IsDisposable() {
		return "the volumes that were created for this copy are erased"
	}
	hosts := []string{e.Data.Home}
	if e.Data.Home == "" {
		hosts = nil
		for _, h := range e.Hosts {
			hosts = append(hosts, h.Name)
		}
	}
	return fmt.Sprintf("its volumes (%s) stay on %s below environments/%s, and only an environment of this name uses them",
		strings.Join(e.Data.Volumes, ", "), cmp.Or(strings.Join(slices.Compact(hosts), ", "), "its hosts"), e.Name)
}
