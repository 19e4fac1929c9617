// This file implements forgeyard fleet backup.

package cli

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/render"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/secretcmd"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/restore"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	services "github.com/forgeyard/forgeyard/roles/service/model"
)

// backupSetup has the flags of fleet backup --init.
type backupSetup struct {
	repository, secrets, recoveryFile string
	keepAll, keepAllGiven             bool
}

func (f *fleetApp) backupCommand() *cobra.Command {
	var settings backupSetup
	var request model.FleetBackupRequest
	var list, off, last, resume, yes bool
	c := &cobra.Command{
		Use: "backup", Short: "Back up the fleet itself, or set up its hourly backup", Args: shell.NoArguments,
		Long: "Back up the database, Raft's state, the artifact store and this folder, and wait for the result. " +
			"With --init the fleet does so every hour from now on. Each daemon's machine needs restic and pg_dump. " +
			"To change only the bucket's keys, give --secrets and --recovery-file without --init. " +
			"The volumes of services have backups of their own: forgeyard env backup.\n\n" +
			"--last prepares a move to another server. It shows the maintenance page, stops and backs up every environment, " +
			"takes the fleet's last snapshot, and switches the daemons off, also for later boots. --resume undoes this.",
		Example: "  forgeyard fleet backup --init s3:https://s3.example.org/backups/fleet \\\n      --secrets backup.env --recovery-file shop.recovery",
		RunE: func(c *cobra.Command, _ []string) error {
			settings.keepAllGiven = c.Flags().Changed("keep-all")
			if settings != (backupSetup{}) && (settings.repository+settings.secrets == "" || settings.recoveryFile == "") {
				return shell.Usagef("for example --init s3:https://s3.example.org/backups/fleet --secrets backup.env --recovery-file shop.recovery",
					"setting up a backup needs --init and --recovery-file, and changing its keys needs --secrets and --recovery-file")
			}
			if last {
				return f.takeLastBackup(c.Context(), yes)
			}
			if resume {
				return f.resumeAfterLastBackup(c.Context(), yes)
			}
			in, _, err := f.open(nil)
			if err != nil {
				return err
			}
			var state model.FleetBackup
			backups := installer.Backups{Fleet: in, Overwrite: f.overwrite || f.useThisFolder}
			switch {
			case list:
				return f.listBackups(c.Context(), backups)
			case off:
				return f.switchBackupOff(c.Context(), backups)
			case settings.recoveryFile != "":
				state, err = f.setUpBackup(c.Context(), backups, settings)
			default:
				state, err = f.requestBackup(c.Context(), backups, request)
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
	flags.BoolVar(&settings.keepAll, "keep-all", false,
		"with --init: never delete a snapshot, which an append-only repository would refuse; "+
			"this holds until you give --keep-all=false")
	flags.BoolVar(&off, "off", false, "stop backing the fleet up; the snapshots stay")
	flags.BoolVar(&list, "list", false, "only list the snapshots")
	flags.BoolVar(&request.Check, "check", false, "also verify all data in the repository")
	flags.BoolVar(&request.Accept, "accept", false,
		"declare that the fleet's present data is right, after a warning that it has shrunk or moved, "+
			"or that another fleet writes to the repository; old snapshots are then deleted again")
	flags.BoolVar(&f.overwrite, "overwrite", false, "back up this folder even if the backup holds a different copy of it")
	flags.BoolVar(&last, "last", false, "stop all applications and take a final backup, so that a new server can take over without losing data")
	flags.BoolVar(&resume, "resume", false, "undo --last, and run the applications on this server again")
	flags.BoolVar(&yes, "yes", false, "with --last or --resume: do not ask")
	c.MarkFlagsMutuallyExclusive("init", "list", "check", "accept", "off", "last", "resume")
	c.MarkFlagsMutuallyExclusive("secrets", "list", "check", "accept", "off", "last", "resume")
	return c
}

// requestBackup asks for a backup. It first completes a move whose environments the operator has restored by hand.
func (f *fleetApp) requestBackup(ctx context.Context, backups installer.Backups, request model.FleetBackupRequest) (model.FleetBackup, error) {
	missing, err := restore.Arrive(ctx, backups.Fleet, request.Accept)
	if err != nil {
		return model.FleetBackup{}, err
	}
	if missing != nil {
		f.Note("warning: keep the old server, because these environments do not run here yet: %s. Repeat forgeyard fleet restore with --data. "+
			"To complete the move without one, remove it, or if it has no backup, add --accept to this command", strings.Join(missing, ", "))
	}
	return backups.Request(ctx, request)
}

// changeRepository updates the backup repository's address and access keys in r, if new ones are given. It keeps
// the password. It also keeps the S3 region, unless a new address or region is given. If secretsFile contains a
// password, that is returned but not saved, because it may be the password of an application's backups.
func (f *fleetApp) changeRepository(ctx context.Context, r *setup.Recovery, address, secretsFile string) (givenPassword string, err error) {
	password := cmp.Or(r.Password(), rand.Text())
	if secretsFile != "" {
		values, err := secretcmd.ReadVariables(ctx, f.App, secretsFile)
		if err != nil {
			return "", err
		}
		secrets := map[string]string{}
		for name, value := range values {
			secrets[services.ResticVariable(name)] = cmp.Or(values["BACKUP_"+name], value)
		}
		region := func(of map[string]string) string { return cmp.Or(of["AWS_DEFAULT_REGION"], of["AWS_REGION"]) }
		if address == "" && region(secrets) == "" && region(r.Secrets) != "" {
			secrets["AWS_REGION"] = region(r.Secrets)
		}
		r.Secrets = secrets
		givenPassword = r.Password()
	}
	*r = r.WithPassword(password)
	r.Address = cmp.Or(strings.TrimSpace(address), r.Address)
	if err := r.Check(); err != nil {
		return "", shell.Usagef("correct the repository's address, or the file of --secrets", "%s", err.Error())
	}
	return givenPassword, nil
}

const sharedPasswordWarning = "warning: the fleet's backup uses the RESTIC_PASSWORD of %s. If an application's backup has the same password, " +
	"its hosts can read all of the fleet's secrets; then repeat --init with a new repository, and with a new RESTIC_PASSWORD in --secrets"

// generatedPassword matches a result of rand.Text.
var generatedPassword = regexp.MustCompile(`^[A-Z2-7]{26,}$`)

// setUpBackup sets up the fleet's backup. If no repository is given, it only changes the access keys.
func (f *fleetApp) setUpBackup(ctx context.Context, backups installer.Backups, s backupSetup) (state model.FleetBackup, err error) {
	files, file := backups.Fleet.Folder.Backup(), userinput.Path(s.recoveryFile)
	r, err := files.NewRecovery()
	if err != nil {
		return state, err
	}
	if state, err = backups.State(ctx); err != nil {
		return state, err
	}
	if s.repository == "" && (r.Address == "" || r.Address != state.Repository) {
		return state, shell.Usagef("add --init REPOSITORY, or use the current copy of the folder", "this folder has no backup whose keys could be changed")
	}
	saved := r
	givenPassword, err := f.changeRepository(ctx, &r, s.repository, s.secrets)
	if err != nil {
		return state, err
	}
	if err := r.CheckTarget(file); err != nil {
		return state, err
	}
	if err := backups.CheckFolder(ctx); err != nil {
		return state, err
	}
	if !s.keepAllGiven {
		s.keepAll = state.KeepAll
	}
	// If the user gave a password with --init, try it first. Fall back to the saved password if the restic repository's address is unchanged.
	candidates := []setup.Recovery{r}
	if s.repository != "" && givenPassword != "" && givenPassword != r.Password() {
		if candidates[0] = r.WithPassword(givenPassword); r.Address == saved.Address {
			candidates = append(candidates, r)
		}
	}
	for _, r = range candidates {
		if state, err = backups.SetUp(ctx, r, s.keepAll); err == nil {
			break
		}
	}
	if err != nil {
		return state, err
	}
	if r.Password() == givenPassword {
		f.Note(sharedPasswordWarning, s.secrets)
	} else if s.repository != "" && !generatedPassword.MatchString(r.Password()) {
		// The password does not look like a generated one, so the user supplied it to an earlier --init. That
		// command may have saved it and then failed.
		f.Note(sharedPasswordWarning, "an earlier --init")
	}
	if givenPassword != "" && givenPassword != r.Password() {
		f.Note("the fleet's backup keeps its own password, and ignores the RESTIC_PASSWORD in %s", s.secrets)
	}
	if warning := backups.StaleKeysWarning(saved, r); warning != "" {
		f.Note("warning: %s", warning)
	}
	r.PostgreSQL = state.PostgreSQL
	if err := r.Write(file); err != nil {
		return state, shell.Usagef("copy "+files.RecoveryFile()+" instead", "the backup is set up, but its recovery file was not written: %s", err.Error())
	}
	f.Note("wrote %s", file)
	return state, nil
}

func (f *fleetApp) switchBackupOff(ctx context.Context, backups installer.Backups) error {
	if err := backups.CheckFolder(ctx); err != nil {
		return err
	}
	state, err := backups.SwitchOff(ctx)
	if err != nil {
		return err
	}
	return f.Print(shell.Result{Doc: state, Draw: func(p *shell.Painter) {
		p.Prose("the fleet no longer backs itself up. Its snapshots stay, so keep the recovery file. To begin again, see: %s",
			f.Advice("forgeyard fleet backup --help"))
	}})
}

func (f *fleetApp) awaitBackup(ctx context.Context, backups installer.Backups, requested model.FleetBackup, newRecoveryFile string) error {
	state, err := backups.Await(ctx, requested)
	if err != nil {
		return err
	}
	s := state.Snapshots[0]
	return f.Print(shell.Result{Doc: state, Names: []string{"snapshot/" + s.ID}, Draw: func(p *shell.Painter) {
		p.Prose("%s: snapshot %s, %s, in %s", p.Good("backed up"), s.ID, shell.BytesText(s.Bytes), state.Repository)
		drawFork(p, state)
		if newRecoveryFile != "" {
			p.Prose("The fleet now backs itself up every hour. Put %s into your password manager: nothing else opens the backups.", newRecoveryFile)
			p.Prose("try it: forgeyard fleet restore %s --dry-run", render.Path(newRecoveryFile))
		}
	}})
}

func drawFork(p *shell.Painter, state model.FleetBackup) {
	if state.Fork != "" {
		p.Prose("%s: %s", p.Warn("warning"), state.Fork)
	}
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
		drawFork(p, state)
		if state.Problem != "" {
			p.Prose("%s: %s", p.Bad("problem"), state.Problem)
		}
	}})
}

// backUpFolderAfter wraps c and its subcommands so that each uploads the fleet folder for backup when it finishes.
// A refused command uploads nothing. The folder's path is the value of the named flag, joined with "relative".
func (a *app) backUpFolderAfter(c *cobra.Command, flag, relative string) {
	for _, sub := range c.Commands() {
		a.backUpFolderAfter(sub, flag, relative)
	}
	if run := c.RunE; !c.HasSubCommands() {
		c.RunE = func(c *cobra.Command, given []string) error {
			if ends := c.Flags().Changed("all") || c.Flags().Changed("here"); c.Flag(flag) == nil || ends || c.Flags().Changed("dry-run") {
				return run(c, given)
			}
			f := fleetApp{app: a, dir: filepath.Join(c.Flag(flag).Value.String(), relative)}
			f.useThisFolder, _ = c.Flags().GetBool(useThisFolderFlag) // The error is ignored, because only the fleet commands have this flag.
			before, callsFleet := f.folderVersion(), c.Parent().Name() == "fleet"
			err := run(c, given)
			if refused := err != nil && callsFleet && f.folderVersion() == before; !refused {
				f.backUpFolder(c.Context(), err == nil, callsFleet)
			}
			return err
		}
	}
}

func (f *fleetApp) folderVersion() setup.Version {
	versions, _ := setup.ReadVersions(userinput.Path(f.dir)) // The error is ignored here, because the command itself reports it.
	return versions.Current()
}

// backUpFolder uploads the fleet folder for backup after a command has run. A failed upload is only a warning, because the
// command's own work is done. If the folder has no recovery file, it uploads only when both succeeded and callsFleet are true.
func (f *fleetApp) backUpFolder(ctx context.Context, succeeded, callsFleet bool) {
	if in, err := f.installer(); err != nil || !in.Folder.Backup().HasRecoveryFile() && !(succeeded && callsFleet) {
		return
	}
	in, _, err := f.open(nil)
	if err == nil {
		err = installer.Backups{Fleet: in, Overwrite: f.useThisFolder}.StoreFolder(ctx)
	}
	// Warn that the folder was not backed up only if the command itself succeeded. Otherwise the user will run the command again anyway.
	if err == nil || !succeeded {
		return
	}
	advice := "when the fleet answers, run: forgeyard fleet backup"
	if refusal := (*cluster.Error)(nil); errors.As(err, &refusal) {
		advice = refusal.Hint
	}
	f.Note("warning: the fleet's backup may lack changes made in this folder: %v; %s", err, advice)
}
