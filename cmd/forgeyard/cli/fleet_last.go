// This file implements the commands of a planned move on the old server: fleet backup --last and --resume, and fleet remove --here.

package cli

import (
	"context"
	"net"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

type lastBackupDocument struct {
	APIVersion string `json:"apiVersion"`
	Kind       string `json:"kind"`
	Snapshot   string `json:"snapshot"`
}

func (f *fleetApp) openMove() (in installer.Installer, move *installer.Move, err error) {
	if in, err = f.installer(); err != nil {
		return in, nil, err
	}
	if in.Folder, err = setup.OpenDuringMove(in.Folder.Dir); err != nil {
		return in, nil, err
	}
	move, err = installer.NewMove(in)
	return in, move, err
}

func (f *fleetApp) takeLastBackup(ctx context.Context, yes bool) error {
	in, move, err := f.openMove()
	if err != nil {
		return err
	}
	if move.Snapshot() != "" {
		err = move.SwitchOff(ctx)
	} else {
		err = f.confirmAndDepart(ctx, in, move, yes)
	}
	if err != nil {
		return err
	}
	doc := lastBackupDocument{shell.APIVersion, "FleetLastBackup", move.Snapshot()}
	return f.Print(shell.Result{Doc: doc, Names: []string{"snapshot/" + doc.Snapshot}, Draw: func(p *shell.Painter) {
		p.Prose("%s: the last snapshot is %s. Visitors get the maintenance page, and nothing is written here any more, even after a reboot.",
			p.Good("stopped"), doc.Snapshot)
		p.Line("next, on the new server: %s", restoreCommandOf(in.Folder))
		p.Line("to give up the move:     %s", f.Advice("forgeyard fleet backup --resume"))
	}})
}

// restoreCommandOf returns the `fleet restore` command to run on the new server when a fleet moves. It adds --replace for each machine,
// with one exception: a single server that has local PostgreSQL and is addressed by a DNS name. The new server simply takes over that name.
func restoreCommandOf(folder setup.Fleet) string {
	command, machines := "forgeyard fleet restore RECOVERY-FILE --data --postgres ", folder.Machines()
	if !folder.UsesLocalPostgres() {
		command += "URL"
	} else if command += "local"; len(machines) == 1 && net.ParseIP(machines[0]) == nil {
		return command
	}
	for _, host := range machines {
		command += " --replace " + host + "=NEW"
	}
	return command
}

func (f *fleetApp) confirmAndDepart(ctx context.Context, in installer.Installer, move *installer.Move, yes bool) error {
	departure, err := move.Plan(ctx)
	if err != nil {
		return err
	}
	lines := slices.Concat([]string{"this stops every site until a new server has restored the fleet:"}, in.Describe(ctx, in.Folder.Machines()))
	for _, loss := range departure.Losses {
		lines = append(lines, "warning: "+loss)
	}
	if err := f.confirm(ctx, yes, strings.Join(lines, "\n"), "Stop the sites, and take the final backup?"); err != nil {
		return err
	}
	return move.Run(ctx, departure)
}

func (f *fleetApp) resumeAfterLastBackup(ctx context.Context, yes bool) error {
	in, move, err := f.openMove()
	if err != nil {
		return err
	}
	if err := move.CheckBegun(); err != nil {
		return err
	}
	// Ask for confirmation even if the backups show no sign that another server has restored this fleet. A
	// restore may be in progress there, and not have taken its first backup yet.
	successor, err := move.Successor(ctx)
	if err != nil {
		f.Note("warning: the backup repository cannot be read to check whether another server has restored this fleet: %v", err)
	}
	if move.Snapshot() != "" {
		danger := "a new server may be restoring this fleet"
		if successor != nil {
			danger = successor.String()
		}
		danger += "; whatever is written there is missing here, and both servers would run the workers and the backups"
		if err := f.confirm(ctx, yes, danger, "Is the new server, if there is one, switched off, and may its writes be lost?"); err != nil {
			return err
		}
	}
	if err := move.Resume(ctx); err != nil {
		return err
	}
	text := "the sites run here again, and the backups go on"
	if successor != nil {
		text += "; so that a restore takes this server's snapshots, run forgeyard fleet backup --accept, and for each environment with a backup: " +
			f.onThisFleet("forgeyard env backup ENV --accept")
	}
	return f.done(in.Folder.Hosts, text)
}

func (f *fleetApp) removeHere(ctx context.Context, yes, force bool) error {
	_, move, err := f.openMove()
	if err != nil {
		return err
	}
	retirement, err := move.PlanRetirement(ctx, force)
	if err != nil {
		return err
	}
	lines := append([]string{"this deletes the units and keys of Forgeyard on this machine only:"}, retirement.Lines...)
	if err := f.confirm(ctx, yes, strings.Join(lines, "\n"), "Uninstall this machine?"); err != nil {
		return err
	}
	if err := move.Retire(ctx, retirement); err != nil {
		return err
	}
	return f.done([]string{retirement.Host},
		"this machine is uninstalled. Its database, its artifact store and this folder remain, "+
			"and have the fleet's keys, so erase its disk before you give it back")
}
