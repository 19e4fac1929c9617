// This file implements the old server's side of a planned move: the last backup, and taking it back.
//
// The daemons end up switched off, which stops everything that a second copy of a fleet must not do: backups, deployments,
// alarms, and the heartbeat that would hide a failure of the new server. The hosts need no daemon to show the maintenance page.

package installer

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/machine"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/plan"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/fsm"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

const finishOrResume = "fix the cause, and repeat forgeyard fleet backup --last; or start the sites again: forgeyard fleet backup --resume"

// Move carries out a planned move of a fleet to another server. The fleet's folder must have been opened with setup.OpenDuringMove.
type Move struct {
	in   Installer
	last *setup.LastBackup // last is the move's saved progress. It is nil until the move has changed something.
}

// NewMove reads the progress of a planned move to another server from the fleet's folder.
func NewMove(in Installer) (*Move, error) {
	last, err := setup.ReadLastBackup(in.Folder.Dir)
	if last != nil && last.Restored {
		last = nil
	}
	return &Move{in: in, last: last}, err
}

// Snapshot returns the restic snapshot ID of the fleet's final backup before the move, or "" if that backup has not been taken.
func (m *Move) Snapshot() string {
	if m.last == nil {
		return ""
	}
	return m.last.Snapshot
}

func (m *Move) save(last setup.LastBackup) error {
	m.last = &last
	return m.in.Folder.Backup().SaveLast(last)
}

// Plan runs all checks that could refuse the final backup before a move. It changes nothing.
func (m *Move) Plan(ctx context.Context) (plan.Departure, error) {
	d, err := m.depart(ctx)
	// If the fleet's move to another server has already begun, advise finishing the move or resuming on
	// this server. The error's own hint may suggest commands that are blocked during a move.
	if refusal, ok := errors.AsType[*cluster.Error](err); ok && m.last != nil {
		return d, refusal.Hinted(finishOrResume)
	}
	return d, err
}

func (m *Move) depart(ctx context.Context) (d plan.Departure, err error) {
	if err := m.checkMachines(ctx); err != nil {
		return d, err
	}
	state, err := Backups{Installer: m.in}.State(ctx)
	if err != nil {
		return d, err
	}
	if state.Repository == "" {
		return d, plan.ErrBlocked.Because("moving to another server needs a backup of the fleet itself, and none is set up").
			Hinted("set it up; see: forgeyard fleet backup --help")
	}
	err = m.in.withEnvironments(func(s environments) error {
		now, err := persist(ctx, s.api.Maintenance)
		if err != nil {
			return err
		}
		if now.State != fsm.Normal && now.Reason != plan.MoveReason {
			return plan.ErrBlocked.Because("the cluster is in maintenance (%s); nothing was changed", now.State).
				Hinted("when the maintenance is done, run: forgeyard cluster maintenance normal")
		}
		list, err := s.list(ctx)
		if err != nil {
			return err
		}
		var earlier setup.LastBackup
		if m.last != nil {
			earlier = *m.last
		}
		volumes := observer{m.in}.volumes(ctx, m.in.Folder.DeployHosts)
		for _, host := range m.in.Folder.DeployHosts {
			if _, answered := volumes[m.in.label(host)]; !answered {
				return plan.ErrBlocked.Because("%s does not answer, so it may have files that no backup has; nothing was changed", host).
					Hinted("bring it back; if it is lost for good: forgeyard fleet remove %s --lost", host)
			}
		}
		d, err = plan.Depart(list, volumes, earlier)
		return err
	})
	if err != nil {
		return d, err
	}
	warnings, err := m.credentialWarnings(ctx)
	d.Losses = append(d.Losses, warnings...)
	return d, err
}

// credentialWarnings names the secrets and logins that exist only as files on a host. A service may not start without them on the new server.
func (m *Move) credentialWarnings(ctx context.Context) (warnings []string, _ error) {
	for _, host := range m.in.Folder.DeployHosts {
		out, err := m.in.Machines.Run(ctx, host, machine.Credentials, nil)
		if err != nil {
			return nil, errHost.Because("%s cannot be inspected; nothing was changed: %v", host, err).Hinted("fix the cause, and repeat the command")
		}
		for _, path := range valuesOf("credentials", out) {
			warnings = append(warnings, fmt.Sprintf("%s has credentials in %s, which no backup contains; "+
				"copy them to the same path on the new server first, with their owner and mode", host, path))
		}
	}
	return warnings, nil
}

func (m *Move) checkMachines(ctx context.Context) error {
	p, err := m.in.decide(ctx, nil, func(f plan.Facts) plan.Plan { return plan.SwitchDaemons(f, plan.SwitchOff) })
	if err != nil {
		return err
	}
	return p.Refusal
}

// Run shuts the fleet down for its move to another server. It stops and backs up the environments,
// takes a final backup of the fleet, and stops the daemons.
func (m *Move) Run(ctx context.Context, d plan.Departure) error {
	unlock, err := m.in.lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	if m.last == nil {
		if err := m.rehearse(ctx, d); err != nil {
			return err
		}
	}
	if err := m.save(d.Record); err != nil {
		return err
	}
	err = m.in.withEnvironments(func(s environments) error { return m.freeze(ctx, s, d) })
	if err == nil {
		err = m.takeSnapshot(ctx)
	}
	switch {
	case ctx.Err() != nil:
		m.in.Note("the sites may still be closed to visitors; %s", finishOrResume)
		return ctx.Err()
	case err != nil:
		return errBackup.Because("the final backup has not finished, and the sites may still be closed to visitors: %s", explain(err)).Hinted(finishOrResume)
	}
	e := executor{in: m.in}
	return e.runLocked(ctx, nil, func(f plan.Facts) plan.Plan { return plan.SwitchDaemons(f, plan.SwitchOff) })
}

// SwitchOff turns off the old fleet's daemons. Move.Run does that as its last step, and SwitchOff repeats only that step.
func (m *Move) SwitchOff(ctx context.Context) error {
	e := executor{in: m.in}
	return e.carryOut(ctx, nil, func(f plan.Facts) plan.Plan { return plan.SwitchDaemons(f, plan.SwitchOff) })
}

// rehearse runs every backup once while the websites are still serving. That finds a broken backup early, and leaves less to upload during the downtime.
func (m *Move) rehearse(ctx context.Context, d plan.Departure) error {
	m.in.Note("taking a first backup of everything while the sites are still serving")
	var list []service.Environment
	var state model.FleetBackup
	err := m.in.withEnvironments(func(s environments) (err error) {
		if err := inTurns(ctx, independent(d.BackUp), func(i int) error { return s.backUp(ctx, d.BackUp[i]) }); err != nil {
			return err
		}
		if state, err = m.backUpFleet(ctx); err != nil {
			return err
		}
		list, err = s.list(ctx)
		return err
	})
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if err != nil {
		return errBackup.Because("%s", explain(err)).Hinted("nothing was stopped; fix the cause, and repeat forgeyard fleet backup --last")
	}
	return plan.CheckOneHistory(list, state.Fork)
}

func (m *Move) backUpFleet(ctx context.Context) (model.FleetBackup, error) {
	backups := Backups{Installer: m.in}
	state, err := backups.Request(ctx, model.FleetBackupRequest{})
	if err != nil {
		return state, err
	}
	return backups.Await(ctx, state)
}

// freeze stops and backs up every environment, and then makes the fleet refuse changes.
func (m *Move) freeze(ctx context.Context, s environments, d plan.Departure) error {
	if err := allowChanges(ctx, s.api); err != nil {
		return err
	}
	list, err := s.list(ctx)
	if err != nil {
		return err
	}
	list = slices.DeleteFunc(list, func(e service.Environment) bool { return !slices.Contains(d.Record.Stopped, e.Name) })
	// Wait for running tasks first, while the websites are still open, so that a long task does not lengthen the downtime.
	if err := inTurns(ctx, independent(d.Record.Stopped), func(i int) error { return s.awaitCommands(ctx, d.Record.Stopped[i]) }); err != nil {
		return err
	}
	var mu sync.Mutex
	turns, stops := plan.StopOrder(list), map[string]string{}
	err = inTurns(ctx, turns, func(i int) error {
		name := turns[i].Environment
		id, err := s.closeAndStop(ctx, name, slices.Contains(d.Record.Closed, name))
		mu.Lock()
		defer mu.Unlock()
		stops[name] = id
		return err
	})
	if err != nil {
		return err
	}
	changed := slices.DeleteFunc(slices.Clone(d.BackUp), func(name string) bool { return stops[name] == "" })
	err = inTurns(ctx, independent(changed), func(i int) error {
		s.note("%s: taking its final backup", changed[i])
		return s.backUp(ctx, changed[i])
	})
	if err != nil {
		return err
	}
	if err := setClusterMaintenance(ctx, s.api, model.MaintenanceRequest{State: fsm.ReadOnly, Reason: plan.MoveReason}); err != nil {
		return err
	}
	if list, err = s.list(ctx); err != nil {
		return err
	}
	return plan.CheckStillStopped(list, stops)
}

// closeAndStop stops an environment, and waits for all its processes to exit. If `closes` is true, it
// first shows visitors the maintenance page. It returns the ID of the stop rollout.
func (s environments) closeAndStop(ctx context.Context, name string, closes bool) (stop string, err error) {
	if closes {
		s.note("%s: showing the maintenance page", name)
		if err := s.setMaintenance(ctx, name, plan.MoveReason); err != nil {
			return "", err
		}
	}
	e, err := persist(ctx, s.reader(name))
	if err == nil && !plan.IsStopped(e) {
		s.note("%s: stopping", name)
		err = s.act(ctx, name, service.Stop)
	}
	if err != nil {
		return "", err
	}
	e, err = s.awaitHosts(ctx, name, 0, func(e service.Environment) bool {
		return !plan.IsStopped(e) || allHosts(e, func(h service.HostStatus) bool { return h.Current })
	})
	if err != nil {
		return "", err
	}
	return e.Live.ID, s.awaitCommands(ctx, name)
}

func (m *Move) takeSnapshot(ctx context.Context) error {
	last := *m.last
	last.Complete = true
	if err := m.save(last); err != nil {
		return err
	}
	state, err := m.backUpFleet(ctx)
	if err != nil {
		return err
	}
	last.Snapshot = state.Snapshots[0].ID
	return m.save(last)
}

// Successor checks the backup repository to see whether this fleet's final backup has been restored on another
// server. If so, it describes the restored fleet. If not, it returns nil. It returns an error if it cannot tell.
func (m *Move) Successor(ctx context.Context) (*plan.Successor, error) {
	if m.Snapshot() == "" {
		return nil, nil
	}
	recovery, err := setup.ReadRecovery(m.in.Folder.Backup().RecoveryFile())
	if err != nil {
		return nil, err
	}
	scratch, err := os.MkdirTemp("", "forgeyard-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(scratch)
	snapshot, err := m.in.Snapshots.Successor(ctx, recovery, m.Snapshot(), scratch)
	if snapshot == nil {
		return nil, err
	}
	moving, err := recovery.IsMoving(snapshot.Folder)
	if err != nil {
		return nil, err
	}
	return &plan.Successor{BackedUp: snapshot.Time, Finished: !moving}, nil
}

// CheckBegun checks that there is a planned move to undo. It returns an error unless `forgeyard fleet
// backup --last` was started from this fleet folder.
func (m *Move) CheckBegun() error {
	if m.last == nil {
		return plan.ErrBlocked.Because("the folder %s has no final backup (--last) to undo", m.in.Folder.Dir).
			Hinted("use the same fleet folder that you used for forgeyard fleet backup --last")
	}
	return nil
}

// Resume cancels the fleet's planned move to another server. It starts the daemons and the
// environments again, and turns off their maintenance pages. It is idempotent.
func (m *Move) Resume(ctx context.Context) error {
	unlock, err := m.in.lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	e := executor{in: m.in}
	if err := e.runLocked(ctx, nil, func(f plan.Facts) plan.Plan { return plan.SwitchDaemons(f, plan.SwitchOn) }); err != nil {
		return err
	}
	for _, step := range slices.DeleteFunc(e.plan.Steps, func(s plan.Step) bool { return s.Kind != plan.SwitchOn }) {
		if err := (units{m.in}).await(ctx, step.Host, setup.Daemon, process{}); err != nil {
			return err
		}
	}
	// Forget the final backup before restarting the applications, because their writes will make it outdated.
	if err := m.save(setup.LastBackup{Stopped: m.last.Stopped, Closed: m.last.Closed, Changed: m.last.Changed}); err != nil {
		return err
	}
	if _, err := m.backUpFleet(ctx); err != nil && ctx.Err() == nil {
		m.in.Note("warning: the fleet's backup has failed, so a restore may use the earlier final backup, and assume that this fleet has stopped: %s",
			explain(err))
	}
	var failure error
	var left plan.Recovery
	err = m.in.withEnvironments(func(s environments) error {
		if err := allowChanges(ctx, s.api); err != nil {
			return err
		}
		list, err := s.settle(ctx)
		if err != nil {
			return err
		}
		if failure = s.revive(ctx, plan.Resume(list, *m.last).Revivals, func(string) error { return nil }); failure != nil {
			list, err = s.list(ctx)
			left = plan.Resume(list, *m.last)
		}
		return err
	})
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case err != nil:
		return errHost.Wrap(err, "").Hinted("repeat forgeyard fleet backup --resume")
	}
	// Delete the record that the fleet is moving to another server, even if a step above failed. While the
	// record exists, it blocks commands that the operator may need for repairs.
	if err := m.in.Folder.Backup().ForgetLast(); err != nil {
		return err
	}
	if err := (Backups{Installer: m.in}).StoreFolder(ctx); err != nil || failure == nil {
		return err
	}
	return errHost.Because("the fleet runs again, but not all environments do: %s", explain(failure)).
		Hinted("see: forgeyard env list; then run the remaining commands: %s", strings.Join(append(left.Commands(), "forgeyard cluster doctor"), "; "))
}

// allowChanges ends the cluster's maintenance mode, if the final backup of a move has turned it on.
func allowChanges(ctx context.Context, api API) error {
	now, err := persist(ctx, api.Maintenance)
	if err != nil || now.State == fsm.Normal || now.Reason != plan.MoveReason {
		return err
	}
	return setClusterMaintenance(ctx, api, model.MaintenanceRequest{State: fsm.Normal})
}

func setClusterMaintenance(ctx context.Context, api API, request model.MaintenanceRequest) error {
	_, err := persist(ctx, func(ctx context.Context) (model.MaintenanceChange, error) { return api.SetMaintenance(ctx, request) })
	return err
}
