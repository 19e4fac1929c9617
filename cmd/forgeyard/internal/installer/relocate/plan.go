// This file plans what happens on the old server when a fleet moves to a new one.

package relocate

import (
	"fmt"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/plan"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/revive"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/fsm"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// departure describes what `fleet backup --last`, the final backup before a move to another server, will do.
type departure struct {
	Record setup.LastBackup
	Order  []envops.Turn // Order is the order in which the environments stop.
	Needs  string        // Needs says which PostgreSQL the new server must have.
	Losses []string      // Losses describes the data that will not reach the new server.
	BackUp []string      // BackUp lists the environments to back up: all that have backups configured, even if they were stopped long ago.
}

// facts is what `fleet backup --last` observes.
type facts struct {
	Backup       model.FleetBackup
	Maintenance  model.Maintenance
	Environments []service.Environment
	Volumes      map[string][]string // Volumes maps each host to the environments that have files on it.
	Credentials  []string            // Credentials has a warning for each secret or login that exists only on a host.
	Earlier      setup.LastBackup    // Earlier is the saved progress of an interrupted attempt.
}

// depart plans the final backup before the fleet moves to another server.
func depart(f facts) (d departure, _ error) {
	if f.Backup.Repository == "" {
		return d, plan.ErrBlocked.Because("moving to another server needs a backup of the fleet itself, and none is set up").
			Hinted("set it up; see: forgeyard fleet backup --help")
	}
	if f.Maintenance.State != fsm.Normal && !revive.IsFrozenBy(f.Earlier, f.Maintenance) {
		return d, plan.ErrBlocked.Because("the cluster is in maintenance (%s); nothing was changed", f.Maintenance.State).
			Hinted("when the maintenance is done, run: forgeyard cluster maintenance normal")
	}
	d.Needs = fmt.Sprintf("the new server needs PostgreSQL %d or later", f.Backup.PostgreSQL)
	if f.Backup.PostgreSQL == 0 { // The daemon could not read the version.
		d.Needs = "the new server needs at least this fleet's version of PostgreSQL"
	}
	d.Record.Began = map[string]setup.Maintenance{}
	if f.Maintenance.State != fsm.Normal {
		d.Record.Began[setup.WholeCluster] = setup.Maintenance{Since: f.Maintenance.Since, Reason: f.Maintenance.Reason}
	}
	var running []service.Environment
	for _, e := range envops.UsedFirst(f.Environments) {
		if e.Undoing != "" {
			return d, plan.ErrBlocked.Because("the undo of %s has not finished; nothing was changed", e.Name).
				Hinted("finish it, or add --cancel to give it up: forgeyard env undo %s", e.Name)
		}
		if e.Latest != nil && !e.Latest.State.Final() && e.Latest.Action != service.Stop {
			return d, plan.ErrBlocked.Because("%s has a rollout in progress; nothing was changed", e.Name).
				Hinted("repeat the command when it has ended; see: forgeyard env status %s", e.Name)
		}
		if e.Live == nil {
			continue
		}
		if e.RunsUndone {
			reason, hint := envops.DescribeUndone(e)
			return d, plan.ErrBlocked.Because("%s; nothing was changed", reason).Hinted("%s", hint)
		}
		ran := !envops.IsStopped(e) || slices.Contains(f.Earlier.Stopped, e.Name)
		if i := slices.IndexFunc(e.Hosts, func(h service.HostStatus) bool { return !h.Present }); i >= 0 && ran {
			return d, plan.ErrBlocked.Because("%s is absent, so it cannot stop %s; nothing was changed", e.Hosts[i].Name, e.Name).
				Hinted("bring it back; if it is lost for good: forgeyard fleet remove %s --lost", e.Hosts[i].Name)
		}
		if ran {
			d.Record.Stopped, running = append(d.Record.Stopped, e.Name), append(running, e)
		}
		if ran && len(e.Settings.Domains) > 0 && (e.Maintenance == nil || revive.IsClosedBy(f.Earlier, e)) {
			d.Record.Closed = append(d.Record.Closed, e.Name)
		}
		if revive.IsClosedBy(f.Earlier, e) {
			d.Record.Began[e.Name] = setup.Maintenance{Since: e.Maintenance.Since, Reason: e.Maintenance.Reason}
		}
		if e.Changed || slices.Contains(f.Earlier.Changed, e.Name) {
			d.Record.Changed = append(d.Record.Changed, e.Name)
		}
		d.addData(e, ran, f.Volumes)
	}
	d.Order, d.Losses = envops.StopOrder(running), append(d.Losses, f.Credentials...)
	return d, nil
}

func (d *departure) addData(e service.Environment, ran bool, volumes map[string][]string) {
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

// checkOneHistory returns an error if the snapshot histories in a backup repository have diverged. That
// would stall a planned move: the new server would have to ask which snapshot to restore, while the websites
// are down. fleetFork describes a divergence in the fleet's own backups, or is "" if there is none.
func checkOneHistory(environments []service.Environment, fleetFork string) error {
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
	return plan.ErrBlocked.Because("the backups also have the snapshots of a trial restore or of another copy of the fleet; nothing was stopped").
		Hinted("switch that copy off, and if this fleet is the real one, run: %s", strings.Join(accept, "; "))
}

// checkStillStopped verifies that the environments that were stopped for the final backup have stayed stopped. Someone could have
// started one before the fleet began to refuse changes. "stops" maps each environment to the ID of the rollout that stopped it.
func checkStillStopped(environments []service.Environment, stops map[string]string) error {
	for _, e := range environments {
		started := e.Live != nil && (!envops.IsStopped(e) || stops[e.Name] != "" && stops[e.Name] != e.Live.ID)
		if started || e.Latest != nil && !e.Latest.State.Final() {
			return plan.ErrBlocked.Because("somebody has started %s again during the final backup, so its last writes may have no backup", e.Name)
		}
	}
	return nil
}
