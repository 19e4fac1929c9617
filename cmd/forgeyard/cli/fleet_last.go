// This file implements the commands of a planned move on the old server: fleet backup --last and --resume, and fleet remove --here.

package cli

import (
	"context"
	"net"
	"strings"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/relocate"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

type lastBackupDocument struct {
	APIVersion string `json:"apiVersion"`
	Kind       string `json:"kind"`
	Snapshot   string `json:"snapshot"`
}

func (f *fleetApp) openMove() (in installer.Fleet, move *relocate.Move, err error) {
	if in, err = f.installer(); err != nil {
		return in, nil, err
	}
	if in.Folder, err = setup.OpenDuringMove(in.Folder.Dir); err != nil {
		return in, nil, err
	}
	move, err = relocate.Open(in)
	return in, move, err
}

func (f *fleetApp) takeLastBackup(ctx context.Context, yes bool) error {
	in, move, err := f.openMove()
	if err != nil {
		return err
	}
	if err := move.Depart(ctx, f.asking(ctx, yes, "Stop the sites, and take the final backup?")); err != nil {
		return err
	}
	doc := lastBackupDocument{shell.APIVersion, "FleetLastBackup", move.Snapshot()}
	return f.Print(shell.Result{Doc: doc, Names: []string{"snapshot/" + doc.Snapshot}, Draw: func(p *shell.Painter) {
		p.Prose("next, on the new server: %s", restoreCommandOf(in.Folder))
		p.Prose("to give up the move: %s", f.Advice("forgeyard fleet backup --resume"))
		p.Prose("%s: the last snapshot is %s. Visitors get the maintenance page, and nothing is written here any more, even after a reboot.",
			p.Good("stopped"), doc.Snapshot)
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

func (f *fleetApp) asking(ctx context.Context, yes bool, question string) relocate.Confirm {
	return func(consequences []string) error {
		return f.confirm(ctx, yes, strings.Join(consequences, "\n"), question)
	}
}

func (f *fleetApp) resumeAfterLastBackup(ctx context.Context, yes bool) error {
	in, move, err := f.openMove()
	if err != nil {
		return err
	}
	hasSuccessor, err := move.Resume(ctx, f.asking(ctx, yes, "Is the new server, if there is one, switched off, and may its writes be lost?"))
	if err != nil {
		return err
	}
	if hasSuccessor {
		list, err := installer.Call(ctx, in, in.Folder.Hosts, installer.API.Environments)
		if err != nil {
			return err
		}
		accept := []string{"forgeyard fleet backup --accept"}
		for _, e := range list.Environments {
			if e.Settings.Backup != nil {
				accept = append(accept, f.onThisFleet("forgeyard env backup "+e.Name+" --accept"))
			}
		}
		f.Note("so that a restore takes this server's snapshots, run: %s", strings.Join(accept, "; "))
	}
	return f.done(in.Folder.Hosts, "the sites run here again, and the backups go on")
}

func (f *fleetApp) removeHere(ctx context.Context, yes, force bool) error {
	_, move, err := f.openMove()
	if err != nil {
		return err
	}
	host, err := move.Retire(ctx, force, f.asking(ctx, yes, "Uninstall this machine?"))
	if err != nil {
		return err
	}
	return f.done([]string{host},
		"this machine is uninstalled. Its database, its artifact store and this folder remain, "+
			"and have the fleet's keys, so erase its disk before you give it back")
}
