// This file plans how to restart each environment after the fleet was restored from a backup, and determines which volumes are lost.

package revive

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/fsm"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// Hosts maps each host's name to what a restore found on that host.
type Hosts struct {
	Volumes    map[string][]string // for each host that has answered, the environments that had files on it before the restore
	VolumesNow map[string][]string // VolumesNow is like Volumes, but also counts files that were written after the restore began.
	Successors map[string]string   // Successors maps each replaced host to its successor, or to "" if it has left.
	Empty      []string            // Empty lists the hosts on which nothing was installed.
}

func (h Hosts) hadFiles(host, environment string) bool {
	return slices.Contains(h.Volumes[host], environment)
}

func (h Hosts) hasFiles(host, environment string) bool {
	return h.hadFiles(host, environment) || slices.Contains(h.VolumesNow[host], environment)
}

// RevivalAction is one step in making an environment run again after a fleet restore.
type RevivalAction int

// These are the actions that bring an environment back into service, in the order in which they are applied.
const (
	RestoreVolumes RevivalAction = iota // RestoreVolumes restores the volumes and starts the service.
	EmptyVolumes                        // EmptyVolumes lets the environment start with empty volumes on its home host.
	Start                               // Start starts the revision that the environment ran before it was stopped.
	Migrate                             // Migrate deploys the last version again, so that its migration prepares an empty database.
	Retry                               // Retry restarts a service that could not start while the environments that it uses were down.
	RestoreIfEmpty                      // RestoreIfEmpty restores a database elsewhere, unless it has survived.
	Open                                // Open ends the environment's maintenance mode.
)

// Revival is the plan for starting one environment again after a restore. If it has no actions, the environment starts by itself.
type Revival struct {
	envops.Turn
	Actions  []RevivalAction
	Host     string // Host is the host that will hold the data after RestoreVolumes or EmptyVolumes, or "" if the operator must choose one.
	Snapshot string // Snapshot is what RestoreVolumes restores. It defaults to the newest one.
	NewHome  bool   // NewHome is set if Host differs from the present home.
	CatchUp  bool   // CatchUp is set if the environment may meet restored data that lacks its migration.
	Refit    bool   // Refit is set if the environment uses a database elsewhere, whose judgement may hold it back.
	Moved    bool   // Moved is set if a move has stopped the old fleet, which therefore uses no external database.
	Obstacle string // Obstacle, if set, explains why the environment cannot be started without the operator's decision.
}

// Commands returns the command lines with which an operator can perform the actions by hand.
func (r Revival) Commands() (commands []string) {
	for _, action := range r.Actions {
		commands = append(commands, r.command(action))
	}
	return commands
}

func (r Revival) command(action RevivalAction) string {
	host := cmp.Or(r.Host, "HOST")
	switch action {
	case RestoreVolumes:
		restore := strings.TrimSpace("forgeyard env restore " + r.Environment + " " + r.Snapshot)
		if r.NewHome {
			return restore + " --to " + host
		}
		return restore
	case RestoreIfEmpty:
		if r.Moved {
			return "forgeyard env restore " + r.Environment + " --if-empty --old-home-is-off"
		}
		return strings.TrimSpace("forgeyard env restore "+r.Environment+" "+r.Snapshot) + " --if-empty"
	case EmptyVolumes:
		return "forgeyard env home " + r.Environment + " " + host
	case Start:
		return "forgeyard env rollback " + r.Environment + " --wait"
	case Migrate:
		return "forgeyard env deploy " + r.Environment + " --wait"
	case Retry:
		return "forgeyard env restart " + r.Environment + " --wait"
	}
	return "forgeyard env maintenance off " + r.Environment
}

// Recovery lists the plans for starting the environments again after a restore, in order.
type Recovery struct {
	Revivals []Revival
	Emptied  []string // Emptied has a note for each environment that starts without its data.
	Notes    []string
}

// Commands returns the command lines that start all the environments again.
func (r Recovery) Commands() []string {
	commands := []string{}
	for _, revival := range r.Revivals {
		commands = append(commands, revival.Commands()...)
	}
	return commands
}

// PinSnapshots makes each restore take the last backup that the fleet has recorded, even if another copy has taken a later one.
func (r Recovery) PinSnapshots(environments []service.Environment) {
	for _, e := range environments {
		i := slices.IndexFunc(r.Revivals, func(r Revival) bool { return r.Environment == e.Name })
		if i >= 0 && e.Data != nil && e.Data.Backup != nil && e.Data.Backup.Last != nil {
			r.Revivals[i].Snapshot = e.Data.Backup.Last.ID
		}
	}
}

// Recover plans how to start the environments that should run after a fleet restore. It skips those listed in "done". The
// parameter "last" says which environments `fleet backup --last` stopped. The plan never overwrites a host's existing files.
func Recover(environments []service.Environment, hosts Hosts, last setup.LastBackup, done []string) (r Recovery) {
	var earlier []service.Environment
	for _, e := range externalFirst(environments) {
		if !slices.Contains(done, e.Name) {
			r.add(e, earlier, hosts, last)
		}
		earlier = append(earlier, e)
	}
	return r
}

func (r *Recovery) add(e service.Environment, earlier []service.Environment, hosts Hosts, last setup.LastBackup) {
	if e.LostUndo != "" {
		r.Notes = append(r.Notes, envops.DescribeLostUndo(e))
	}
	revival, note := hosts.reviveHome(e)
	if envops.IsStopped(e) && !slices.Contains(last.Stopped, e.Name) {
		// Do not restore a stopped environment's volumes, because that would also start its service and workers.
		if slices.Contains(revival.Actions, RestoreVolumes) {
			r.Notes = append(r.Notes,
				fmt.Sprintf("%s was stopped, so its data stays in its backup; to restore and start it: %s", e.Name, revival.Commands()[0]))
		}
		return
	}
	if emptied := hosts.emptiedNote(e, revival); emptied != "" {
		r.Emptied = append(r.Emptied, emptied)
	}
	if unrestored := unrestoredNote(e); unrestored != "" {
		r.Emptied = append(r.Emptied, unrestored)
	}
	if note = cmp.Or(revival.Obstacle, note); note != "" {
		r.Notes = append(r.Notes, note)
	}
	if e.Live == nil && revival.Actions == nil {
		return
	}
	used := slices.DeleteFunc(slices.Clone(earlier), func(other service.Environment) bool { return !needs(e, other) })
	revival.Turn, revival.CatchUp = r.turnOf(e), true
	for _, other := range used {
		isPlanned := slices.ContainsFunc(r.Revivals, func(r Revival) bool { return r.Environment == other.Name })
		if isPlanned && !slices.Contains(revival.After, other.Name) {
			revival.After = append(revival.After, other.Name)
		}
	}
	isDown := e.HealthState() != service.Healthy
	// An application may look healthy without its database, and still have the URL of a server that was lost.
	usesExternal := slices.ContainsFunc(used, isExternal)
	revival.Refit = usesExternal
	switch {
	case revival.Obstacle != "", slices.Contains(revival.Actions, RestoreVolumes):
	// Redeploy to rerun the migration only if the settings are unchanged, because a rollout would also apply any pending changes to them.
	case isDown && !e.Changed && !slices.Contains(last.Changed, e.Name) && hosts.allEmptied(used):
		revival.Actions = append(revival.Actions, Migrate)
	case envops.IsStopped(e):
		revival.Actions = append(revival.Actions, Start)
	case (isDown || usesExternal) && len(used) > 0 && revival.Actions == nil:
		revival.Actions = append(revival.Actions, Retry)
	}
	if e.Settings.External != nil && e.Settings.Backup != nil {
		revival.Actions, revival.Moved = append(revival.Actions, RestoreIfEmpty), last.Complete
	}
	if IsClosedBy(last, e) {
		revival.Actions = append(revival.Actions, Open)
	}
	if revival.Host == "" && revival.NewHome {
		revival.Obstacle = fmt.Sprintf("the home of %s has left the fleet; choose another host: %s", e.Name, revival.Commands()[0])
	}
	r.Revivals = append(r.Revivals, revival)
}

// turnOf returns e's place in the start order: e starts after the environments listed under its `uses`.
func (r Recovery) turnOf(e service.Environment) envops.Turn {
	turn := envops.Turn{Environment: e.Name}
	for _, other := range r.Revivals {
		if envops.Uses(e, other.Environment) {
			turn.After = append(turn.After, other.Environment)
		}
	}
	return turn
}

// reviveHome returns the action, if any, that recreates an environment's volumes after the host that held them was lost.
func (h Hosts) reviveHome(e service.Environment) (r Revival, note string) {
	r.Environment = e.Name
	if e.Data == nil || e.Data.Home == "" {
		return r, ""
	}
	home, restore := e.Data.Home, "forgeyard env restore "+e.Name
	var status service.HostStatus
	if i := slices.IndexFunc(e.Hosts, func(s service.HostStatus) bool { return s.Name == home }); i >= 0 {
		status = e.Hosts[i]
	}
	successor, replaced := h.Successors[home]
	_, answered := h.Volumes[home]
	lost := (replaced || answered) && !h.hasFiles(home, e.Name)
	r.Host, r.NewHome = home, replaced
	if replaced {
		r.Host = successor
	}
	_, answers := h.VolumesNow[r.Host]
	switch {
	case !lost && !status.Present:
		r.Obstacle = fmt.Sprintf("the home of %s, %s, is absent; if it is lost: %s --to HOST", e.Name, home, restore)
	case !lost && status.Problem != "":
		note = fmt.Sprintf("the home of %s reports a problem; see: forgeyard env status %[1]s", e.Name)
	case !lost:
	case h.hasFiles(successor, e.Name):
		r.Obstacle = fmt.Sprintf("%s has files of %s; if they are the newest, run: forgeyard env home %[2]s %[1]s; otherwise: %[3]s --to %[1]s",
			successor, e.Name, restore)
	case r.Host != "" && !answers: // Do not overwrite the volumes of a host that has not reported. They may hold data written since the restore began.
		r.Obstacle = fmt.Sprintf("%s has not reported whether it has files of %s; see: forgeyard env status %[2]s", r.Host, e.Name)
	case e.Settings.Backup == nil:
		r.Actions = []RevivalAction{EmptyVolumes}
	default:
		r.Actions = []RevivalAction{RestoreVolumes}
	}
	return r, note
}

// emptiedNote describes the volumes that an environment has lost permanently, or returns "".
func (h Hosts) emptiedNote(e service.Environment, r Revival) string {
	switch {
	case slices.Contains(r.Actions, EmptyVolumes):
		return e.Name + " had no backup, so its volumes are lost, and it starts on empty ones"
	case e.Data == nil || e.Data.Home != "" || len(e.Data.Volumes) == 0:
		return ""
	}
	var emptied []string
	for _, s := range e.Hosts {
		if slices.Contains(h.Empty, s.Name) && !h.hadFiles(s.Name, e.Name) {
			emptied = append(emptied, s.Name)
		}
	}
	switch volumes := strings.Join(e.Data.Volumes, ", "); {
	case len(emptied) > 0:
		return fmt.Sprintf("%s had no backup, and starts on empty volumes (%s) on %s", e.Name, volumes, strings.Join(emptied, ", "))
	case len(e.Hosts) == 0 && len(h.Successors) > 0:
		return fmt.Sprintf("%s had no backup, and no host with its volumes (%s) is left", e.Name, volumes)
	}
	return ""
}

// allEmptied reports whether at least one environment keeps data on a host, and all such environments have lost their data permanently.
func (h Hosts) allEmptied(environments []service.Environment) (emptied bool) {
	for _, e := range environments {
		if e.Settings.External != nil {
			return false
		}
		if e.Data == nil || e.Data.Home == "" {
			continue
		}
		_, replaced := h.Successors[e.Data.Home]
		_, answered := h.Volumes[e.Data.Home]
		if emptied = e.Settings.Backup == nil && (replaced || answered) && !h.hadFiles(e.Data.Home, e.Name); !emptied {
			return false
		}
	}
	return emptied
}

// IsClosedBy reports whether an environment is still in the maintenance mode that `fleet backup --last` turned on.
func IsClosedBy(last setup.LastBackup, e service.Environment) bool {
	return e.Maintenance != nil && last.Owns(e.Name, setup.Maintenance{Since: e.Maintenance.Since, Reason: e.Maintenance.Reason})
}

// IsFrozenBy is like IsClosedBy for the maintenance of the whole cluster.
func IsFrozenBy(last setup.LastBackup, now model.Maintenance) bool {
	return now.State != fsm.Normal && last.Owns(setup.WholeCluster, setup.Maintenance{Since: now.Since, Reason: now.Reason})
}

// Resume plans how to restart the environments that `fleet backup --last` has stopped, with their existing volumes.
func Resume(environments []service.Environment, last setup.LastBackup) (r Recovery) {
	for _, e := range envops.UsedFirst(environments) {
		if !slices.Contains(last.Stopped, e.Name) {
			continue
		}
		revival := Revival{Turn: r.turnOf(e)}
		if envops.IsStopped(e) {
			revival.Actions = append(revival.Actions, Start)
		}
		if IsClosedBy(last, e) {
			revival.Actions = append(revival.Actions, Open)
		}
		r.Revivals = append(r.Revivals, revival)
	}
	return r
}
