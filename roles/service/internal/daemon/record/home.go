// This file defines an environment's home, which is the one host that holds its data, and the rollouts that move that
// data.

package record

import (
	"fmt"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/roles/service/internal/home"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// HomeRequest is the column home_request of forge.environments: an operator's request to make a host the home, without copying any data to it.
type HomeRequest struct {
	ID         string `json:"id"`
	Host       string `json:"host"`
	Replaces   uint64 `json:"replaces"` // the Number of the home.Choice that this request is meant to replace
	Generation uint64 `json:"generation"`
}

// Restore describes a rollout that restores or moves an environment's data. It is stored in the column forge.rollouts.restore.
// The rollout itself is stored as a restart, so channel gates and the `follow` setting treat it as a restart.
type Restore struct {
	Action   model.Action `json:"action"` // model.Restore or model.Move
	To       string       `json:"to"`
	Of       string       `json:"of"` // the environment whose backups are restored
	Backup   model.Backup `json:"backup"`
	Snapshot string       `json:"snapshot,omitempty"`
	// OldHomeIsOff is true if the operator has declared the old home host powered off, so the rollout does not wait for it while it is disconnected.
	OldHomeIsOff bool `json:"old_home_is_off,omitempty"`
	// Undo is set if the restore is part of an undo. It then waits for the application to stop.
	Undo *UndoPart `json:"undo,omitempty"`
	// The fields from LoadsAhead to RecordsSwitch are explained in wire.Restore.
	LoadsAhead    bool   `json:"loads_ahead,omitempty"`
	Prepared      string `json:"prepared,omitempty"`
	EndOfLog      bool   `json:"end_of_log,omitempty"`
	LastInterim   bool   `json:"last_interim,omitempty"`
	Newest        bool   `json:"newest,omitempty"`
	RecordsSwitch bool   `json:"records_switch,omitempty"`
	// BacksUp is true if the restored data is backed up at once. The restore must replace data that this fleet backs
	// up, on the host that has it.
	BacksUp bool `json:"backs_up,omitempty"`
	// SavesDiscarded is true if that data is backed up after the restore has set it aside.
	SavesDiscarded bool `json:"saves_discarded,omitempty"`
	// External is true for a database elsewhere, which has no To. model.RestoreRequest explains the other two.
	External bool `json:"external,omitempty"`
	IfEmpty  bool `json:"if_empty,omitempty"`
	TakeOver bool `json:"take_over,omitempty"`
	// Closes lists the environments that take no writes until the restore is over.
	Closes []string `json:"closes,omitempty"`
	Absent int      `json:"absent,omitempty"` // see model.RestoreRequest
	// The following fields record the environment's state when the restore was requested. The request becomes invalid if that state changes.
	Live       string `json:"live,omitempty"`
	Home       uint64 `json:"home,omitempty"`
	Generation uint64 `json:"generation"`
}

// HasHome reports whether the environment has a home host, which holds its data and is the only host that may run it.
func (e *Environment) HasHome() bool { return e.Home.Host != "" }

// Waits reports whether the environment's data lives on a different host. If so, this host must not run the service, even if it has the right labels.
func (e *Environment) Waits(host string) bool { return e.HasHome() && host != e.Home.Host }

// Member reports whether a host should run the live revision.
func (e *Environment) Member(h model.Host) bool {
	return e.Live != nil && h.Carries(e.Live.Selector) && !e.Waits(h.Name)
}

// Copies lists the hosts that have run the service. Without a home, each of them has volumes of its own.
func (s Snapshot) Copies(e *Environment) (hosts []string) {
	for _, h := range s.Hosts {
		report := e.Reports[h.Name]
		hasRun := e.Selects(h.Name) && report.Serving != "" // The database may have lost the rollout.
		if last := e.Served; last != nil {
			tookPart := slices.Contains(last.Progress.Hosts, h.Name) || slices.Contains(last.Progress.Absent, h.Name)
			hasRun = e.Member(h) && (report.Number > 0 || tookPart)
		}
		if hasRun {
			hosts = append(hosts, h.Name)
		}
	}
	return hosts
}

// LacksHome reports whether a service needs a home in this environment, which has none.
func (e *Environment) LacksHome(service model.Service) bool {
	needsOne := service.IsDatabase() || len(service.Volumes) > 0 && e.Settings.Backup != nil
	return needsOne && !e.HasHome() && !e.Settings.HomeIsOff() && !e.IsExternal()
}

// ServesNoData reports whether the hosts run an image without volumes, so that any of them can become the home.
func (e *Environment) ServesNoData() bool {
	return e.Served != nil && e.Served.Revision.Service.Image != "" && len(e.Served.Revision.Service.Volumes) == 0
}

// FirstHome returns the host that must become the home before a rollout of a service begins, because it would
// otherwise give each host with the labels separate data. It returns no host if several have run the service, because
// that choice stops the others; if a database's volumes would be new, it returns an obstacle instead. The exception is
// an environment with a backup, whose settings ask for one host, while no host has data.
func (s Snapshot) FirstHome(e *Environment, service model.Service, labels []string) (host, obstacle string) {
	present, absent := s.PlaceRollout(e, labels)
	if !e.LacksHome(service) || len(present)+len(absent) < 2 {
		return "", ""
	}
	switch copies := s.Copies(e); {
	case len(copies) > 1 && e.Settings.Backup != nil && e.ServesNoData() && len(present) > 0:
		host = present[0]
	case len(copies) > 1 && (e.Served == nil || e.Served.Revision.Service.IsDatabase() || !service.IsDatabase()):
	case len(copies) > 1:
		obstacle = fmt.Sprintf("a tcp service with volumes runs on one host, and %s run %s; "+
			"choose: forgeyard env home %[2]s HOST; or set home: false", Names(copies), e.Name)
	case len(copies) == 1 && s.Host(copies[0]).Carries(labels):
		host = copies[0]
	case len(present) > 0:
		host = present[0]
	}
	return host, obstacle
}

// Fleet returns the host information that package home needs in order to choose an environment's home host.
func (e *Environment) Fleet(generation uint64) home.Fleet {
	return home.Fleet{Generation: generation, Reports: e.Reports, Selects: e.Selects}
}

// Doubt explains why it is unknown which host holds the newest data. It returns "" if that host is known.
func (e *Environment) Doubt(generation uint64) string {
	if rival, found := e.Home.Rival(e.Fleet(generation)); found {
		return fmt.Sprintf("both %s and %s have been the home, and a restore of the database has lost which came last, so nothing new starts; "+
			"look at their data, and choose: forgeyard env home %s HOST", e.Home.Host, rival, e.Name)
	}
	return ""
}

// Host returns the host with the given name. If that host was removed from the fleet, only the name is set in the result.
func (s Snapshot) Host(name string) model.Host {
	if i := slices.IndexFunc(s.Hosts, func(h model.Host) bool { return h.Name == name }); i >= 0 {
		return s.Hosts[i]
	}
	return model.Host{Name: name}
}

// Place returns the hosts that should run e, given the labels that it selects. Present and absent hosts are returned separately.
func (s Snapshot) Place(e *Environment, labels []string) (present, absent []string) {
	present, absent = s.Select(labels)
	return slices.DeleteFunc(present, e.Waits), slices.DeleteFunc(absent, e.Waits)
}

// TakesWork reports whether a host may be given a rollout, a task or a command. A host that is
// shutting down may not, because it would have to abort the work.
func TakesWork(h model.Host) bool { return h.Present && !h.Stopping }

// PlaceRollout is like Place, but counts stopping hosts as absent.
func (s Snapshot) PlaceRollout(e *Environment, labels []string) (present, absent []string) {
	s.Hosts = slices.Clone(s.Hosts)
	for i, h := range s.Hosts {
		s.Hosts[i].Present = TakesWork(h)
	}
	return s.Place(e, labels)
}

// MarkStopping returns host names for use in a message, and marks the hosts that are stopping.
func (s Snapshot) MarkStopping(hosts []string) []string {
	marked := slices.Clone(hosts)
	for i, host := range hosts {
		if s.Host(host).Stopping {
			marked[i] += " (stopping)"
		}
	}
	return marked
}

// ChangeHome returns advice with the commands that make another host the home.
func (e *Environment) ChangeHome(host string) string {
	empty := fmt.Sprintf("without copying: forgeyard env home %s %s", e.Name, host)
	if e.Settings.Backup == nil {
		return "change the home " + empty
	}
	return fmt.Sprintf("change the home with: forgeyard env move %s --to %s; from the last backup: forgeyard env restore %[1]s --to %[2]s; %s",
		e.Name, host, empty)
}

// HomeObstacle returns the reason why the environment's home host prevents a rollout to the hosts with
// the given labels. It returns "" if the rollout may proceed.
func (s Snapshot) HomeObstacle(e *Environment, labels []string) string {
	present, absent := s.Select(labels)
	target := "HOST" // The advice suggests a host that is present, or this placeholder if there is none.
	if len(present) > 0 {
		target = present[0]
	}
	switch hosts := append(present, absent...); {
	case e.IsExternal():
	case !e.HasHome() && e.Settings.Backup != nil && len(hosts) > 1:
		return fmt.Sprintf("an environment with a backup runs on one host, and %s have its labels; choose: forgeyard env home %s HOST", Names(hosts), e.Name)
	case s.Host(e.Home.Host).Present && !slices.Contains(hosts, e.Home.Host):
		return fmt.Sprintf("%s holds the data, and lacks the labels; give them back with: forgeyard host label %[1]s %s; afterwards you can %s",
			e.Home.Host, strings.Join(labels, " "), e.ChangeHome(target))
	// Do not advise a move, because a move needs the home host to be connected.
	case e.HasHome() && !slices.Contains(hosts, e.Home.Host) && e.Settings.Backup != nil:
		return fmt.Sprintf("%s holds the data, and is gone or lacks the labels %s; if it is lost, use the last backup: forgeyard env restore %s --to %s",
			e.Home.Host, strings.Join(labels, ", "), e.Name, target)
	case e.HasHome() && !slices.Contains(hosts, e.Home.Host):
		return fmt.Sprintf("%s holds the data, and is gone or lacks the labels %s; give them to it, or %s",
			e.Home.Host, strings.Join(labels, ", "), e.ChangeHome(target))
	}
	return ""
}

// RestoreObstacle says why a restore or a move cannot begin; "" if it can.
func (s Snapshot) RestoreObstacle(e *Environment, t Restore, labels []string, needs []wire.Capability) string {
	if t.External {
		present, _ := s.PlaceRollout(e, labels)
		if len(present) == 0 {
			return "no host of " + e.Name + " is present"
		}
		return s.Incapable(present, needs)
	}
	to, old, hosts := s.Host(t.To), s.Host(e.Home.Host), []string{t.To}
	if old.Present {
		hosts = append(hosts, old.Name)
	}
	switch leaves := e.HasHome() && old.Name != t.To; {
	case !to.Carries(labels):
		return fmt.Sprintf("%s lacks the environment's labels; give them with: forgeyard host label %[1]s %s", t.To, strings.Join(labels, " "))
	case !to.Present && t.To == e.Home.Host:
		return fmt.Sprintf("the home %s is absent; if it is lost, name another host: forgeyard env restore %s --to HOST", t.To, e.Name)
	case !to.Present:
		return t.To + " is absent"
	case to.Stopping:
		return t.To + " is stopping; repeat the command when it is back"
	case old.Stopping:
		return old.Name + " is stopping; repeat the command when it is back"
	case t.Action == model.Move && old.Present && !old.Carries(labels):
		return fmt.Sprintf("%s has the newest data, but lacks the environment's labels; give them back, and then move: forgeyard host label %[1]s %s",
			old.Name, strings.Join(labels, " "))
	case t.Action == model.Move && !old.Present:
		return fmt.Sprintf("%s is absent, so its files cannot be copied; if it is lost, use the last backup: forgeyard env restore %s --to %s",
			old.Name, e.Name, t.To)
	case leaves && !old.Present && !t.OldHomeIsOff:
		return fmt.Sprintf("%s is absent, and may still run the service; switch it off, and confirm that", old.Name)
	}
	return s.Incapable(hosts, needs)
}
