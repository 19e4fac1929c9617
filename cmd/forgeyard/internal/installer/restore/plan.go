// This file decides whether a restore may proceed, and what it does with each machine.

package restore

import (
	"maps"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/plan"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

// errRestore means that restoring a fleet from its backup was refused or has failed.
var errRestore = &cluster.Error{
	Kind: cluster.MembershipConflict, Code: "FY-FLEET-006", Message: "the fleet cannot be restored", Hint: "fix the cause, and repeat the command",
}

// facts holds what a fleet restore observes before it starts. The embedded Facts describe the
// fleet's folder from the backup, with replaced machines already renamed.
type facts struct {
	plan.Facts
	Summary        Summary
	SuccessorNotes map[string][]string // SuccessorNotes has the warnings that apply to each machine if it is empty.

	Replaced  map[string]string // maps old machine names to new ones; see setup.Progress
	Answering []string          // the daemons that are still reachable at their old host names
	Platform  string            // Platform is that of the binary to install, or "" if the operator chose it.
	Drill     bool
	Occupied  []string // Occupied lists the hosts that already hold an environment's files. It is set only in a planned move of the fleet.

	Database   setup.Target
	NoDatabase error // why the PostgreSQL server is unreachable, or cannot load the dump
}

// restoration says what a restore does with each machine.
type restoration struct {
	Summary
	Retire map[string][]setup.Role // Retire lists the certificates to replace, by machine. A lost machine may come back with the old ones.
	Empty  []string
	Round  int // Round is that of the folder's new version.
}

// checkReplacements validates the --replace flags. Each must map a machine of the backed-up fleet to a name that the fleet does not use.
func checkReplacements(machines []string, replaced map[string]string) error {
	for _, host := range slices.Sorted(maps.Keys(replaced)) {
		if name := replaced[host]; !slices.Contains(machines, host) || slices.Contains(machines, name) {
			return errRestore.Because("--replace %s=%s must map a machine of the fleet to a new name; the fleet has %s",
				host, name, strings.Join(machines, ", "))
		}
	}
	return nil
}

// decide plans the restore of a lost fleet. Every daemon gets a new identity, and every empty machine gets new certificates. A
// drill (a rehearsal) must pass the same checks, but the fleet may still be running and its machines need not have been replaced.
func decide(f facts) (restoration, error) {
	r := restoration{Summary: f.Summary, Round: f.NextRound(), Retire: map[string][]setup.Role{}}
	r.Machines, r.Notes = map[string]string{}, slices.Clone(r.Notes)
	maps.Copy(r.Machines, f.Summary.Machines)
	living := slices.Clone(f.Answering)
	for _, m := range f.Machines {
		if m.IsOurs() && m.State.Runs(setup.DaemonUnit) {
			living = append(living, m.Host)
		}
	}
	if len(living) > 0 && !f.Drill {
		return r, errFleetRunning(living[0])
	}
	for host, name := range f.Replaced {
		if r.Machines[host] = "leaves the fleet"; name != "" {
			r.Machines[host] = "is replaced by " + name
		}
	}
	for _, m := range f.Machines {
		if err := r.addMachine(f, m); err != nil {
			return r, err
		}
	}
	if err := checkEmpty(f.Database); err != nil && len(living) == 0 {
		return r, err
	} else if err != nil {
		r.Notes = append(r.Notes, "the database is in use, so a restore would need another --database")
	}
	for _, host := range r.Empty {
		for _, note := range f.SuccessorNotes[host] {
			r.Notes = append(r.Notes, host+": "+note)
		}
	}
	return r, f.NoDatabase
}

func (r *restoration) addMachine(f facts, m plan.Machine) error {
	isSuccessor := slices.Contains(slices.Collect(maps.Values(f.Replaced)), m.Host)
	switch cause, _ := m.Obstacle(); {
	case !m.Reached() && !m.Has(setup.Daemon) && !isSuccessor:
		r.Machines[m.Host] = "does not answer, and is left out"
	case cause != "" && isSuccessor && m.State.Owner != "":
		return errRestore.Because("%s: %s; nothing was changed", m.Host, cause).
			Hinted("name an empty machine; if this is a host at a new address, restore without this --replace, and then run forgeyard fleet move")
	case cause != "" && isSuccessor:
		return errRestore.Because("%s: %s; nothing was changed", m.Host, cause)
	case cause != "" && f.Drill:
		r.Machines[m.Host] = "cannot be used from here, so a restore would need --replace: " + cause
	case m.State.Runs(setup.DaemonUnit) && f.Drill:
		r.Machines[m.Host] = "runs a daemon, which must be stopped before a restore"
	case cause != "":
		return errRestore.Because("%s: %s; nothing was changed", m.Host, cause).
			Hinted("point that name at a new machine, or add --replace %s=NEW; to restore without this machine, leave NEW empty", m.Host)
	case m.State.Runs(setup.DaemonUnit):
		return errFleetRunning(m.Host)
	case m.State.Standby && f.Drill:
		r.Machines[m.Host] = "has taken the final backup of a move, so a restore would need another machine"
	case m.State.Standby:
		return errRestore.Because("%s is the old server of a move, and its files may be outdated; nothing was changed", m.Host).
			Hinted("restore on the new machine, with --replace %s=NEW; "+
				"to run the fleet on the old one again, run there: forgeyard fleet backup --resume", m.Host)
	case slices.Contains(f.Occupied, m.Host) && (m.IsEmpty() || m.Has(setup.Daemon)) && !f.Drill:
		return errRestore.Because("%s has volumes of an earlier installation, which would be used instead of the data in the backup; nothing was changed",
			m.Host).
			Hinted("use an empty machine, or uninstall Forgeyard there, and move the folder /var/lib/forgeyard-host away")
	case m.IsEmpty() && f.Platform != "" && f.Platform != m.State.Platform:
		return errRestore.Because("%s cannot run the binary to install, which was built for %s", m.Host, f.Platform).
			Hinted("use --binary to name a Forgeyard binary for that machine's platform")
	case m.IsEmpty():
		r.Machines[m.Host] = "is empty, and will be installed"
		r.Retire[m.Host] = m.Issued
		r.Empty = append(r.Empty, m.Host)
	case m.Has(setup.Daemon):
		r.Machines[m.Host] = "has survived; its daemon's state is set aside"
		r.Retire[m.Host] = []setup.Role{setup.Daemon}
	default:
		r.Machines[m.Host] = "has survived, and connects again"
	}
	if isSuccessor { // Skip a replacement machine, whose certificates are already new.
		delete(r.Retire, m.Host)
	}
	for _, note := range m.BackupNotes() {
		r.Notes = append(r.Notes, m.Host+": "+note)
	}
	return nil
}

// oldNodes lists the machines that still have a daemon installed from before the restore. It fails if the old fleet has come
// back since the user confirmed the restore. That is the case if such a daemon is running, or if `answering` lists any machine.
func oldNodes(f plan.Facts, answering []string) (hosts []string, err error) {
	if len(answering) > 0 {
		return nil, errFleetRunning(answering[0])
	}
	for _, m := range f.Daemons {
		cause, _ := m.Obstacle()
		switch have := m.State.Files[plan.NodeKeyPath]; {
		case cause != "":
			return nil, plan.ErrBlocked.Because("%s: %s", m.Host, cause)
		case have == m.Wanted(plan.NodeKeyPath), have == "" && !m.State.Member:
		case m.State.Runs(setup.DaemonUnit):
			return nil, errFleetRunning(m.Host)
		default:
			hosts = append(hosts, m.Host)
		}
	}
	return hosts, nil
}

// checkDatabaseAgain validates the target database when a restore is retried, possibly with a corrected URL. The database must be empty, or be
// the one that this restore has already used. `logins` is the folder with the daemons' PostgreSQL connection URLs, and appears only in a hint.
func checkDatabaseAgain(p setup.Progress, db setup.Target, logins string) error {
	switch loaded := p.Phase >= setup.DataLoaded; {
	case db.String() == p.Database, loaded && db.Unchanged:
	case loaded:
		return errRestore.Because("the dump is already loaded into %s", p.Database).
			Hinted("if the daemons need another address for that database, edit both connection URL files in %s", logins)
	default:
		return checkEmpty(db)
	}
	return nil
}

func errFleetRunning(host string) error {
	return errRestore.Because("the fleet is alive: its daemon on %s is running", host).
		Hinted("to test the restore, add --dry-run; to restore only a lost fleet folder, add --folder-only; " +
			"to replace the fleet, first run on each daemon: systemctl stop forgeyard")
}

func checkEmpty(db setup.Target) error {
	switch {
	case db.Tables > 0:
		return errRestore.Because("the database %s is not empty; nothing was changed", db).
			Hinted("name a new one with --database; if it has the fleet's newest data, see instead: forgeyard cluster recover quorum --help")
	case db.Foreign:
		return errRestore.Because("the database %s belongs to another PostgreSQL role; nothing was changed", db).
			Hinted("name a new database with --database, or give the existing database's roles with --postgres-owner and --postgres-app")
	}
	return nil
}
