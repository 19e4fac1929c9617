// An environment's home, which is the one host that holds its data, and the rollouts that move that data.

package record

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Home is the column home of forge.environments. It outlasts the deletion of the environment, as the volumes do.
type Home struct {
	Host       string `json:"host,omitempty"`       // "": there is no home
	Number     uint64 `json:"number,omitempty"`     // only rises
	Generation uint64 `json:"generation,omitempty"` // in which the coordinator chose the host
	Rollout    string `json:"rollout,omitempty"`    // the last restore or move that went live
	Request    string `json:"request,omitempty"`    // the id of the last HomeRequest that was handled
	Stored     bool   `json:"stored,omitempty"`     // the host has reported that it has synced this number
	// Former lists the hosts that may have run the service, and have not confirmed that they have stopped and synced this number.
	Former []string `json:"former,omitempty"`
	// Pending says that the home does not start the service yet, because one of Former is connected.
	Pending bool `json:"pending,omitempty"`
}

// HomeRequest is the column home_request of forge.environments: a person's choice of a home, for which nothing is copied.
type HomeRequest struct {
	ID         string `json:"id"`
	Host       string `json:"host"`
	Replaces   uint64 `json:"replaces"` // the number of the home that the person has seen
	Generation uint64 `json:"generation"`
}

// Restore is the column restore of forge.rollouts. The rollout is stored as a restart, which it is for gates and for `follow`.
type Restore struct {
	Action   model.Action `json:"action"` // model.Restore or model.Move
	To       string       `json:"to"`
	Of       string       `json:"of"` // the environment whose snapshots are used
	Backup   model.Backup `json:"backup"`
	Snapshot string       `json:"snapshot,omitempty"`
	// OldHomeIsOff says that the rollout need not wait for the old home while that is absent.
	OldHomeIsOff bool `json:"old_home_is_off,omitempty"`
	// The request holds only while the following are as the person has seen them.
	Live       string `json:"live,omitempty"`
	Home       uint64 `json:"home,omitempty"`
	Generation uint64 `json:"generation"`
}

// HasHome reports whether only one host may run the service.
func (e *Environment) HasHome() bool { return e.Home.Host != "" }

// Waits reports whether a host must not run the service, whatever its labels are.
func (e *Environment) Waits(host string) bool { return e.HasHome() && host != e.Home.Host }

// Member reports whether a host is to run what is live.
func (e *Environment) Member(h model.Host) bool {
	return e.Live != nil && h.Carries(e.Live.Selector) && !e.Waits(h.Name)
}

// HomeFor returns the home as a host is told of it.
func (e *Environment) HomeFor(host string) wire.Home {
	h := e.Home
	return wire.Home{Number: h.Number, Host: h.Host, Here: h.Host == host, Rollout: h.Rollout, Stored: h.Stored && h.Host == host}
}

// Trusts reports whether a host's record of the home may overrule the database. A host can know better only if the database
// has been restored, or has chosen its first home without knowing of an earlier one.
func (e *Environment) Trusts(host string, generation uint64) bool {
	return e.Home.Number > 0 && e.Home.Generation != generation || e.Home.Number <= 1 && e.Selects(host)
}

// Doubt says why nobody can tell which host holds the newest data; "" if that is clear.
func (e *Environment) Doubt(generation uint64) string {
	for _, host := range slices.Sorted(maps.Keys(e.Reports)) {
		if r := e.Reports[host].Home; r != nil && e.HasHome() && r.Number == e.Home.Number && r.Host != e.Home.Host && e.Trusts(host, generation) {
			return fmt.Sprintf("both %s and %s have been the home, and a restore of the database has lost which came last, so nothing new starts; "+
				"look at their data, and choose: forgeyard env home %s HOST", e.Home.Host, r.Host, e.Name)
		}
	}
	return ""
}

// Host returns a host of the fleet. One that was removed has only its name.
func (s Snapshot) Host(name string) model.Host {
	if i := slices.IndexFunc(s.Hosts, func(h model.Host) bool { return h.Name == name }); i >= 0 {
		return s.Hosts[i]
	}
	return model.Host{Name: name}
}

// Place splits the hosts that are to run an environment with these labels into those that are present and those that are not.
func (s Snapshot) Place(e *Environment, labels []string) (present, absent []string) {
	present, absent = s.Select(labels)
	return slices.DeleteFunc(present, e.Waits), slices.DeleteFunc(absent, e.Waits)
}

// ChangeHome names the commands that make another host the home.
func (e *Environment) ChangeHome(host string) string {
	empty := fmt.Sprintf("without copying: forgeyard env home %s %s", e.Name, host)
	if e.Settings.Backup == nil {
		return "change the home " + empty
	}
	return fmt.Sprintf("change the home with: forgeyard env move %s --to %s; from the last backup: forgeyard env restore %[1]s --to %[2]s; %s",
		e.Name, host, empty)
}

// HomeObstacle says why the home keeps a rollout with these labels from beginning; "" if it does not.
func (s Snapshot) HomeObstacle(e *Environment, labels []string) string {
	present, absent := s.Select(labels)
	switch hosts := append(present, absent...); {
	case !e.HasHome() && e.Settings.Backup != nil && len(hosts) > 1:
		return fmt.Sprintf("an environment with a backup runs on one host, and %s have its labels; choose: forgeyard env home %s HOST", Names(hosts), e.Name)
	case e.HasHome() && !slices.Contains(hosts, e.Home.Host):
		return fmt.Sprintf("%s holds the data, and is gone or lacks the labels %s; give them to it, or %s",
			e.Home.Host, strings.Join(labels, ", "), e.ChangeHome(append(hosts, "HOST")[0]))
	}
	return ""
}

// RestoreObstacle says why a restore or a move cannot begin; "" if it can.
func (s Snapshot) RestoreObstacle(e *Environment, t Restore, labels []string, needs []wire.Capability) string {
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
	case t.Action == model.Move && (!old.Present || !e.Member(old)):
		return fmt.Sprintf("%s is absent or does not run the service, so its files cannot be copied; use the last backup: forgeyard env restore %s --to %s",
			old.Name, e.Name, t.To)
	case leaves && !old.Present && !t.OldHomeIsOff:
		return fmt.Sprintf("%s is absent, and may still run the service; switch it off, and confirm that", old.Name)
	}
	return s.Incapable(hosts, append(needs, wire.CanBackups))
}

// LastBackup is the column last_backup of forge.environments.
type LastBackup struct {
	Repository string         `json:"repository,omitempty"`
	Taken      model.Snapshot `json:"taken,omitzero"`
}

// overdueAfter is how long after a due time a backup may be missing. One that is still running is not missing.
const overdueAfter = time.Hour

// NewestBackup returns the newest complete snapshot in the environment's present repository, or nil.
func (e *Environment) NewestBackup() *model.Snapshot {
	if b := e.Settings.Backup; b != nil && b.Repository == e.LastBackup.Repository {
		return &e.LastBackup.Taken
	}
	return nil
}

// BackupOverdue says how an environment that serves has missed its schedule; "" if it has not.
func (e *Environment) BackupOverdue(now time.Time) string {
	if e.Settings.Backup == nil || e.Deleted || !e.Serves() {
		return ""
	}
	since, what := e.SetAt, "no backup has succeeded yet"
	if last := e.NewestBackup(); last != nil {
		since, what = last.Time, "the last complete backup is "+last.Summary()
	}
	due, err := e.Settings.Backup.Tasks()[model.BackupTask].Next(since)
	open := e.OpenStart(model.BackupTask)
	stillRuns := open != nil && open.State == model.CommandRunning && open.RequestedAt.Before(due.Add(overdueAfter))
	if err != nil || now.Sub(due) < overdueAfter || stillRuns {
		return ""
	}
	return fmt.Sprintf("%s, and one was due at %s", what, due.UTC().Format("2006-01-02 15:04 UTC"))
}
