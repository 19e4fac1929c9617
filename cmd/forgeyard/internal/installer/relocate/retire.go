// This file uninstalls the old server after a move. It never connects by host name, because the names resolve to the new server by then.

package relocate

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/machine"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/plan"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/operation"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

// Retire uninstalls the machine on which it runs, and returns its name in the fleet. It refuses if the fleet may still depend on it.
// If force is set, it accepts a restore that the backups cannot confirm, but never one that they show to be missing or unfinished.
func (m *Move) Retire(ctx context.Context, force bool, confirm Confirm) (host string, _ error) {
	var f retirementFacts
	// It takes no lock, because that would log in to the machines by their names.
	err := operation.Operation[retirementFacts, string]{
		Observe: func(ctx context.Context) (_ retirementFacts, err error) {
			f, err = m.observeHere(ctx)
			f.Forced = force
			return f, err
		},
		Plan: retire,
		Confirm: func(_ context.Context, evidence string) error {
			lines := []string{
				"this deletes the units and keys of Forgeyard on this machine only:",
				fmt.Sprintf("this machine (%s) was installed as %s", installer.JoinAddresses(f.Addresses, ", "), f.Host), evidence,
			}
			if len(f.Files) > 0 {
				lines = append(lines, "it keeps the files of "+strings.Join(f.Files, ", "))
			}
			return confirm(lines)
		},
		Steps: func(string) []operation.Step {
			return []operation.Step{{Name: "uninstall", Do: func(ctx context.Context) error { return m.fleet.Uninstall(ctx, machine.Here, f.Host) }}}
		},
	}.Run(ctx)
	return f.Host, err
}

func (m *Move) observeHere(ctx context.Context) (f retirementFacts, _ error) {
	state, err := m.fleet.Machines.Inspect(ctx, machine.Here, nil)
	if err != nil {
		return f, installer.ErrHost.Because("this machine cannot be inspected: %v", err).Hinted("run the command as root, or as a user who may use sudo")
	}
	machines := m.fleet.Folder.Machines()
	i := slices.IndexFunc(machines, func(host string) bool { return m.fleet.Folder.HostFiles().Owner(host) == state.Owner })
	if i < 0 {
		return f, plan.ErrBlocked.Because("nothing was installed on this machine from the fleet folder %s; nothing was changed", m.fleet.Folder.Dir).
			Hinted("run the command on the old server, with its folder")
	}
	f = retirementFacts{Host: machines[i], Moved: m.last.Phase() == setup.Departed, DaemonRuns: state.Runs(setup.DaemonUnit), Only: len(machines) == 1}
	if f.Moved {
		f.Successor, f.NoRepository = m.successor(ctx)
	} else {
		// The error is ignored, because a name that does not resolve is no evidence that the server was replaced.
		addresses, _ := m.fleet.LookupHost(ctx, f.Host)
		f.NameLeadsAway = len(addresses) > 0 && !m.IsThisMachine(ctx, f.Host)
	}
	f.Addresses = slices.DeleteFunc(slices.Clone(state.Addresses), func(a netip.Addr) bool { return !a.IsGlobalUnicast() })
	if out, err := m.fleet.Machines.Run(ctx, machine.Here, machine.Volumes, nil); err == nil {
		f.Files = installer.EnvironmentsIn(out)
	}
	return f, nil
}

// successor describes the state of a fleet after its move to a new server, according to its newest backup.
type successor struct {
	BackedUp time.Time
	Finished bool // Finished is true if the restore on the new server had completed when that backup was taken.
}

// String tells the user, in a confirmation prompt, that another server is restoring or has restored this fleet.
func (s successor) String() string {
	progress := "has begun to restore"
	if s.Finished {
		progress = "has restored"
	}
	return fmt.Sprintf("another server %s this fleet, and has backed it up at %s UTC", progress, s.BackedUp.UTC().Format(time.DateTime))
}

// retirementFacts describe the machine on which forgeyard fleet remove --here runs.
type retirementFacts struct {
	Host       string
	Only       bool // Only is set if this is the fleet's only machine.
	DaemonRuns bool
	Addresses  []netip.Addr
	Files      []string // Files lists the environments that have files on it.

	Moved        bool       // Moved is true if the fleet's final backup before a move (`fleet backup --last`) was taken from this machine's fleet folder.
	Successor    *successor // the fleet that was restored from the final backup, if there is one
	NoRepository error      // NoRepository is the error from reading the backup repository. If it is set, Successor is unknown.

	NameLeadsAway bool // NameLeadsAway is set if this machine's DNS name resolves only to other machines.
	Forced        bool // Forced is set by --force, with which the user vouches for a restore that the backups cannot confirm.
}

// retire checks that it is safe to uninstall this machine, because a new server has replaced it. It returns the evidence for that, or an error.
// An operator could easily run the command on the new server by mistake, since both have the same name and nearly the same fleet folder.
func retire(f retirementFacts) (evidence string, _ error) {
	// Advice for the new server omits the program's name, or the CLI would add this folder to the command.
	switch {
	case f.Moved && f.DaemonRuns:
		return "", plan.ErrBlocked.Because("the daemon on this machine still runs, although its fleet has taken its final backup; nothing was changed").
			Hinted("finish the move first: forgeyard fleet backup --last")
	case f.Moved && f.NoRepository != nil && f.Forced:
		return fmt.Sprintf("the restore on the new server was not checked, because the backups cannot be read: %v", f.NoRepository), nil
	case f.Moved && f.NoRepository != nil:
		return "", plan.ErrBlocked.Because("cannot check whether another server has restored this fleet, because the backup repository cannot be read; "+
			"nothing was changed: %v",
			f.NoRepository).
			Hinted("repeat the command when the repository answers; or check that the sites on the new server show your data, and add --force")
	case f.Moved && f.Successor == nil:
		return "", plan.ErrBlocked.Because("no other server has restored this fleet's final backup yet; nothing was changed").
			Hinted("run `fleet restore` on the new server first, with --start-over if it has an earlier attempt. " +
				"To give up the move:\n  forgeyard fleet backup --resume")
	case f.Moved && !f.Successor.Finished:
		return "", plan.ErrBlocked.Because("%s, but the restore had not finished at the time of that backup. This machine may have the only usable "+
			"data; nothing was changed",
			f.Successor).
			Hinted("on the new server, repeat `fleet restore` with --data, and then repeat this command. " +
				"If you have restored the environments by hand, run `fleet backup` there instead")
	case f.Moved:
		return f.Successor.String(), nil
	case f.NameLeadsAway && f.Forced:
		return "that name now leads to another machine, but this one has taken no final backup, and may still serve visitors", nil
	case f.NameLeadsAway:
		return "", plan.ErrBlocked.Because("%s leads to another machine, but this one has taken no final backup, "+
			"so it may have data that exists nowhere else; nothing was changed", f.Host).
			Hinted("if this machine was lost and has been replaced, check that the sites on the new server show your data, and add --force; " +
				"for a move, see: forgeyard fleet backup --help")
	}
	refusal := plan.ErrBlocked.Because("this machine is still %s, and its fleet has not moved to another server; nothing was changed", f.Host)
	if f.Only {
		return "", refusal.Hinted("run the command on the old server; for a move, see: forgeyard fleet backup --help")
	}
	return "", refusal.Hinted("run the command on the old machine; to take this one out of its fleet: forgeyard fleet remove %s", f.Host)
}
