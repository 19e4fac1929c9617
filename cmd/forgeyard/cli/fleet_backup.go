// forgeyard fleet backup.

package cli

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/secretcmd"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	services "github.com/forgeyard/forgeyard/roles/service/model"
)

// backupSetup has the flags of fleet backup --init.
type backupSetup struct {
	repository, secrets, recoveryFile string
	keepAll                           bool
}

func (f *fleetApp) backupCommand() *cobra.Command {
	var settings backupSetup
	var request model.FleetBackupRequest
	var list bool
	c := &cobra.Command{
		Use: "backup", Short: "Back up the fleet itself, or set up its hourly backup", Args: shell.NoArguments,
		Long: "Back up the database, Raft's state, the artifact store and this folder, and wait for the result. " +
			"With --init the fleet does so every hour from now on. Each daemon's machine needs restic and pg_dump. " +
			"Repeat --init to change the repository or its keys. The volumes of services have backups of their own: forgeyard env backup.",
		Example: "  forgeyard fleet backup --init s3:https://s3.example.org/backups/fleet \\\n      --secrets backup.env --recovery-file shop.recovery",
		RunE: func(c *cobra.Command, _ []string) error {
			if settings != (backupSetup{}) && (settings.repository == "" || settings.recoveryFile == "") {
				return shell.Usagef("for example --init s3:https://s3.example.org/backups/fleet --secrets backup.env --recovery-file shop.recovery",
					"setting up a backup needs --init and --recovery-file")
			}
			in, _, err := f.open(nil)
			if err != nil {
				return err
			}
			var state model.FleetBackup
			backups := installer.Backups{Installer: in, Overwrite: f.overwrite}
			switch {
			case list:
				return f.listBackups(c.Context(), backups)
			case settings.repository != "":
				state, err = f.setUpBackup(c.Context(), backups, settings)
			default:
				state, err = backups.Request(c.Context(), request)
			}
			if err != nil {
				return err
			}
			return f.awaitBackup(c.Context(), backups, state, settings.recoveryFile)
		},
	}
	flags := c.Flags()
	flags.StringVar(&settings.repository, "init", "", "create or open this `repository` of restic, and back up to it every hour")
	flags.StringVar(&settings.secrets, "secrets", "", ".env `file` with the bucket's keys; a RESTIC_PASSWORD is generated unless it has one")
	flags.StringVar(&settings.recoveryFile, "recovery-file", "", "write the `file` that forgeyard fleet restore needs")
	flags.BoolVar(&settings.keepAll, "keep-all", false, "with --init: delete no snapshot, as an append-only repository demands")
	flags.BoolVar(&list, "list", false, "only list the snapshots")
	flags.BoolVar(&request.Check, "check", false, "also verify all data in the repository")
	flags.BoolVar(&request.Accept, "accept", false, "accept a state that has raised a doubt, such as a much smaller snapshot")
	flags.BoolVar(&f.overwrite, "overwrite", false, "back up this folder although the backup has that of another copy")
	c.MarkFlagsMutuallyExclusive("init", "list", "check", "accept")
	return c
}

// changeRepository gives a recovery file another address or other keys, if they are named. Its password stays unless the keys have one.
func (f *fleetApp) changeRepository(ctx context.Context, r *setup.Recovery, address, secretsFile string) error {
	const variable = "RESTIC_PASSWORD"
	password := cmp.Or(r.Secrets[variable], rand.Text())
	if r.Secrets == nil || secretsFile != "" {
		r.Secrets = map[string]string{}
	}
	if secretsFile != "" {
		values, err := secretcmd.ReadVariables(ctx, f.App, secretsFile)
		if err != nil {
			return err
		}
		for name, value := range values {
			r.Secrets[services.ResticVariable(name)] = cmp.Or(values["BACKUP_"+name], value)
		}
	}
	r.Address, r.Secrets[variable] = cmp.Or(strings.TrimSpace(address), r.Address), cmp.Or(r.Secrets[variable], password)
	if err := r.Check(); err != nil {
		return shell.Usagef("correct the repository's address, or the file of --secrets", "%s", err.Error())
	}
	return nil
}

func (f *fleetApp) setUpBackup(ctx context.Context, backups installer.Backups, s backupSetup) (state model.FleetBackup, err error) {
	r, err := backups.Installer.Folder.Backup().NewRecovery()
	if err != nil {
		return state, err
	}
	file := userinput.Path(s.recoveryFile)
	if err := f.changeRepository(ctx, &r, s.repository, s.secrets); err != nil {
		return state, err
	}
	if err := r.CheckTarget(file); err != nil {
		return state, err
	}
	if state, err = backups.SetUp(ctx, r, s.keepAll); err != nil {
		return state, err
	}
	if err := r.Write(file); err != nil {
		return state, shell.Usagef("copy "+backups.Installer.Folder.Backup().RecoveryFile()+" instead",
			"the backup is set up, but its recovery file was not written: %s", err.Error())
	}
	f.Note("wrote %s", file)
	return state, nil
}

func (f *fleetApp) awaitBackup(ctx context.Context, backups installer.Backups, requested model.FleetBackup, newRecoveryFile string) error {
	state, err := backups.Await(ctx, requested)
	if err != nil {
		return err
	}
	s := state.Snapshots[0]
	return f.Print(shell.Result{Doc: state, Names: []string{"snapshot/" + s.ID}, Draw: func(p *shell.Painter) {
		p.Prose("%s: snapshot %s, %s, in %s", p.Good("backed up"), s.ID, shell.BytesText(s.Bytes), state.Repository)
		if newRecoveryFile != "" {
			p.Prose("The fleet now backs itself up every hour. Put %s into your password manager: nothing else opens the backups.", newRecoveryFile)
			p.Line("try it: forgeyard fleet restore %s --dry-run", newRecoveryFile)
		}
	}})
}

func (f *fleetApp) listBackups(ctx context.Context, backups installer.Backups) error {
	state, err := backups.State(ctx)
	if err != nil {
		return err
	}
	var names []string
	var rows [][]shell.Cell
	for _, s := range state.Snapshots {
		size := "-"
		if s.Bytes > 0 {
			size = shell.BytesText(s.Bytes)
		}
		names, rows = append(names, "snapshot/"+s.ID), append(rows, shell.Cells(s.ID, shell.Stamp(s.Time), size, s.Build))
	}
	return f.Print(shell.Result{Doc: state, Names: names, Draw: func(p *shell.Painter) {
		if state.Repository == "" {
			p.Prose("the fleet has no backup of itself; see: forgeyard fleet backup --help")
			return
		}
		p.Line("%s", state.Repository)
		p.Table([]shell.Column{{Head: "SNAPSHOT"}, {Head: "TAKEN"}, {Head: "SIZE"}, {Head: "BUILD"}}, rows)
		if state.Problem != "" {
			p.Prose("%s: %s", p.Bad("problem"), state.Problem)
		}
	}})
}

// backUpFolderAfter makes a command and its subcommands give the fleet's folder to the daemons when they end, also after a
// failure. The folder is at the relative path from the directory that the flag names.
func (a *app) backUpFolderAfter(c *cobra.Command, flag, relative string) {
	for _, sub := range c.Commands() {
		a.backUpFolderAfter(sub, flag, relative)
	}
	if run := c.RunE; !c.HasSubCommands() {
		c.RunE = func(c *cobra.Command, given []string) error {
			err := run(c, given)
			if ended := c.Flags().Changed("all"); c.Flag(flag) != nil && !ended && !c.Flags().Changed("dry-run") {
				f := fleetApp{app: a, dir: filepath.Join(c.Flag(flag).Value.String(), relative)}
				f.backUpFolder(c.Context(), err == nil, c.Parent().Name() == "fleet")
			}
			return err
		}
	}
}

// backUpFolder only warns, because the command's own work is done. Without a recovery file in the folder it calls the fleet
// only after a command that has just reached it.
func (f *fleetApp) backUpFolder(ctx context.Context, succeeded, callsFleet bool) {
	if in, err := f.installer(); err != nil || !in.Folder.Backup().HasRecoveryFile() && !(succeeded && callsFleet) {
		return
	}
	in, _, err := f.open(nil)
	if err == nil {
		err = installer.Backups{Installer: in}.StoreFolder(ctx)
	}
	if err == nil || !succeeded { // the failed command will be repeated
		return
	}
	advice := "when the fleet answers, run: forgeyard fleet backup"
	if refusal := (*cluster.Error)(nil); errors.As(err, &refusal) {
		advice = refusal.Hint
	}
	f.Note("warning: the fleet's backup may lack changes of this folder: %v; %s", err, advice)
}
