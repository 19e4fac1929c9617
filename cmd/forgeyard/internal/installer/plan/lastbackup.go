// This file plans what happens on the old server when a fleet moves to a new one.

package plan

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// MoveReason is the reason that `fleet backup --last` records when it puts an environment into maintenance.
const MoveReason = "forgeyard fleet backup --last"

// isClosedBy reports whether an environment is still in the maintenance mode that `fleet backup --last` turned on.
func isClosedBy(last setup.LastBackup, e service.Environment) bool {
	return e.Maintenance != nil && e.Maintenance.Reason == MoveReason && slices.Contains(last.Closed, e.Name)
}

// Departure describes what `fleet backup --last`, the final backup before a move to another server, will do.
type Departure struct {
	Record setup.LastBackup
	Sites  []string // Sites lists the domains whose visitors get the maintenance page.
	Losses []string // Losses describes the data that will not reach the new server.
	BackUp []string // BackUp lists the environments to back up: all that have backups configured, even if they were stopped long ago.
}

// Depart plans the final backup before the fleet moves to another server. `volumes` maps each host to
// the environments that have files on it. `earlier` is the saved progress of an interrupted attempt.
func Depart(environments []service.Environment, volumes map[string][]string, earlier setup.LastBackup) (d Departure, _ error) {
	for _, e := range usedFirst(environments) {
		if e.Latest != nil && !e.Latest.State.Final() && e.Latest.Action != service.Stop {
			return d, ErrBlocked.Because("%s has a rollout in progress; nothing was changed", e.Name).
				Hinted("repeat the command when it has ended; see: forgeyard env status %s", e.Name)
		}
		if e.Live == nil {
			continue
		}
		ran := !IsStopped(e) || slices.Contains(earlier.Stopped, e.Name)
		if i := slices.IndexFunc(e.Hosts, func(h service.HostStatus) bool { return !h.Present }); i >= 0 && ran {
			return d, ErrBlocked.Because("%s is absent, so it cannot stop %s; nothing was changed", e.Hosts[i].Name, e.Name).
				Hinted("bring it back; if it is lost for good: forgeyard fleet remove %s --lost", e.Hosts[i].Name)
		}
		if ran {
			d.Record.Stopped, d.Sites = append(d.Record.Stopped, e.Name), append(d.Sites, e.Settings.Domains...)
		}
		if ran && len(e.Settings.Domains) > 0 && (e.Maintenance == nil || isClosedBy(earlier, e)) {
			d.Record.Closed = append(d.Record.Closed, e.Name)
		}
		if e.Changed || slices.Contains(earlier.Changed, e.Name) {
			d.Record.Changed = append(d.Record.Changed, e.Name)
		}
		d.addData(e, ran, volumes)
	}
	return d, nil
}

func (d *Departure) addData(e service.Environment, ran bool, volumes map[string][]string) {
	hasFiles := false
	for _, environments := range volumes {
		hasFiles = hasFiles || slices.Contains(environments, e.Name)
	}
	switch {
	case e.Settings.Backup != nil && (ran || hasFiles):
		d.BackUp = append(d.BackUp, e.Name)
	case hasFiles:
		d.Losses = append(d.Losses, e.Name+" has files and no backup, so it starts without them on the new server")
	}
	if i := slices.IndexFunc(e.Hosts, func(h service.HostStatus) bool { return h.Unkept != "" }); i >= 0 {
		d.Losses = append(d.Losses, fmt.Sprintf("%s: %s", e.Name, e.Hosts[i].Unkept))
	}
}

// CheckOneHistory returns an error if the snapshot histories in a backup repository have diverged. That
// would stall a planned move: the new server would have to ask which snapshot to restore, while the websites
// are down. fleetFork describes a divergence in the fleet's own backups, or is "" if there is none.
func CheckOneHistory(environments []service.Environment, fleetFork string) error {
	var accept []string
	if fleetFork != "" {
		accept = append(accept, "forgeyard fleet backup --accept")
	}
	for _, e := range environments {
		if e.Data != nil && e.Data.Backup != nil && e.Data.Backup.Fork != "" {
			accept = append(accept, "forgeyard env backup "+e.Name+" --accept")
		}
	}
	if accept == nil {
		return nil
	}
	return ErrBlocked.Because("the backups also have the snapshots of a trial restore or of another copy of the fleet; nothing was stopped").
		Hinted("switch that copy off, and if this fleet is the real one, run: %s", strings.Join(accept, "; "))
}

// CheckStillStopped verifies that the environments that were stopped for the final backup have stayed stopped. Someone could have
// started one before the fleet began to refuse changes. "stops" maps each environment to the ID of the rollout that stopped it.
func CheckStillStopped(environments []service.Environment, stops map[string]string) error {
	for _, e := range environments {
		started := e.Live != nil && (!IsStopped(e) || stops[e.Name] != "" && stops[e.Name] != e.Live.ID)
		if started || e.Latest != nil && !e.Latest.State.Final() {
			return ErrBlocked.Because("somebody has started %s again during the final backup, so its last writes may have no backup", e.Name)
		}
	}
	return nil
}

// Resume plans how to restart the environments that `fleet backup --last` has stopped, with their existing volumes.
func Resume(environments []service.Environment, last setup.LastBackup) (r Recovery) {
	for _, e := range usedFirst(environments) {
		if !slices.Contains(last.Stopped, e.Name) {
			continue
		}
		revival := Revival{Turn: r.turnOf(e)}
		if IsStopped(e) {
			revival.Actions = append(revival.Actions, Start)
		}
		if isClosedBy(last, e) {
			revival.Actions = append(revival.Actions, Open)
		}
		r.Revivals = append(r.Revivals, revival)
	}
	return r
}

// SwitchDaemons plans to turn every daemon on or off. It refuses if a daemon's host name now resolves to a different
// machine. To turn them on, only a majority must be reachable, so that one lost machine does not keep the websites down.
func SwitchDaemons(f Facts, kind Kind) (p Plan) {
	var elsewhere []string
	silent := slices.DeleteFunc(slices.Clone(f.Daemons), Machine.reached)
	for _, m := range f.Daemons {
		switch {
		case !m.reached() && kind == SwitchOn && 2*len(silent) < len(f.Daemons):
			p.Remarks = append(p.Remarks, fmt.Sprintf("warning: %s does not answer. If it is lost: forgeyard fleet remove %[1]s --lost. "+
				"If it returns, delete /etc/systemd/system/forgeyard.service.d/standby.conf there, and run: forgeyard fleet apply", m.Host))
			continue
		case !m.reached():
			elsewhere = append(elsewhere, m.Host+" does not answer: "+m.Unreachable)
		case !m.isOurs():
			elsewhere = append(elsewhere, m.Host+" leads to a machine that this folder has not installed")
		}
		p.add(kind, m.Host, setup.Daemon)
	}
	if elsewhere != nil {
		p.refuse(ErrBlocked.Because("%s", strings.Join(elsewhere, "; ")).
			Hinted("make sure that each of these host names resolves to the old machine, and that the machine is reachable; then repeat the command"))
	}
	return p
}

// Successor describes the state of a fleet after its move to a new server, according to its newest backup.
type Successor struct {
	BackedUp time.Time
	Finished bool // Finished is true if the restore on the new server had completed when that backup was taken.
}

// String tells the user, in a confirmation prompt, that another server is restoring or has restored this fleet.
func (s Successor) String() string {
	progress := "has begun to restore"
	if s.Finished {
		progress = "has restored"
	}
	return fmt.Sprintf("another server %s this fleet, and has backed it up at %s UTC", progress, s.BackedUp.UTC().Format(time.DateTime))
}

// RetirementFacts describe the machine on which forgeyard fleet remove --here runs.
type RetirementFacts struct {
	Host       string
	Only       bool // Only is set if this is the fleet's only machine.
	DaemonRuns bool

	Moved        bool       // Moved is true if the fleet's final backup before a move (`fleet backup --last`) was taken from this machine's fleet folder.
	Successor    *Successor // the fleet that was restored from the final backup, if there is one
	NoRepository error      // NoRepository is the error from reading the backup repository. If it is set, Successor is unknown.

	NameLeadsAway bool // NameLeadsAway is set if this machine's DNS name resolves only to other machines.
	Forced        bool // Forced is set by --force, with which the user vouches for a restore that the backups cannot confirm.
}

// Retire checks that it is safe to uninstall this machine, because a new server has replaced it. It returns the evidence for that, or an error.
// An operator could easily run the command on the new server by mistake, since both have the same name and nearly the same fleet folder.
func Retire(f RetirementFacts) (evidence string, _ error) {
	switch {
	case f.Moved && f.DaemonRuns:
		return "", ErrBlocked.Because("the daemon on this machine still runs, although its fleet has taken its final backup; nothing was changed").
			Hinted("finish the move first: forgeyard fleet backup --last")
	case f.Moved && f.NoRepository != nil && f.Forced:
		return fmt.Sprintf("the restore on the new server was not checked, because the backups cannot be read: %v", f.NoRepository), nil
	case f.Moved && f.NoRepository != nil:
		return "", ErrBlocked.Because("cannot check whether another server has restored this fleet, because the backup repository cannot be read; "+
			"nothing was changed: %v",
			f.NoRepository).
			Hinted("repeat the command when the repository answers; or check that the sites on the new server show your data, and add --force")
	case f.Moved && f.Successor == nil:
		return "", ErrBlocked.Because("no other server has restored this fleet's final backup yet; nothing was changed").
			Hinted("run forgeyard fleet restore on the new server first; to give up the move: forgeyard fleet backup --resume")
	case f.Moved && !f.Successor.Finished:
		return "", ErrBlocked.Because("%s, but the restore had not finished at the time of that backup. This machine may have the only usable "+
			"data; nothing was changed",
			f.Successor).Hinted("finish the restore on the new server; once its sites work, run forgeyard fleet backup there, and repeat this command")
	case f.Moved:
		return f.Successor.String(), nil
	case f.NameLeadsAway && f.Forced:
		return "that name now leads to another machine, but this one has taken no final backup, and may still serve visitors", nil
	case f.NameLeadsAway:
		return "", ErrBlocked.Because("%s leads to another machine, but this one has taken no final backup, so it may have data that exists nowhere else; "+
			"nothing was changed", f.Host).
			Hinted("if this machine was lost and has been replaced, check that the sites on the new server show your data, and add --force; " +
				"for a move, see: forgeyard fleet backup --help")
	}
	refusal := ErrBlocked.Because("this machine is still %s, and its fleet has not moved to another server; nothing was changed", f.Host)
	if f.Only {
		return "", refusal.Hinted("run the command on the old server; for a move, see: forgeyard fleet backup --help")
	}
	return "", refusal.Hinted("run the command on the old machine; to take this one out of its fleet: forgeyard fleet remove %s", f.Host)
}
