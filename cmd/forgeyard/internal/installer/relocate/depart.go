// This file implements forgeyard fleet backup --last.

package relocate

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/apply"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/machine"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/plan"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/revive"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/operation"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/fsm"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

const finishOrResume = "fix the cause, and repeat forgeyard fleet backup --last; or start the sites again: forgeyard fleet backup --resume"

// moveReason tells operators why a maintenance has begun.
const moveReason = "forgeyard fleet backup --last"

// Depart stops and backs up the environments, takes a final backup of the fleet, and switches the daemons off.
func (m *Move) Depart(ctx context.Context, confirm Confirm) error {
	if m.last.Phase() == setup.Departed { // Only the last step can remain, and the daemons may not answer any more.
		switchOff := apply.SwitchDaemons(m.fleet, plan.SwitchOff)
		switchOff.Lock = m.fleet.Lock
		return switchOff.Run(ctx)
	}
	confirmed := false
	err := operation.Operation[facts, departure]{
		Lock: m.fleet.Lock, Observe: m.observe, Plan: depart,
		Confirm: func(ctx context.Context, d departure) error {
			lines := append([]string{"this stops every site until a new server has restored the fleet:"}, m.fleet.Describe(ctx, m.fleet.Folder.Machines())...)
			for _, loss := range d.Losses {
				lines = append(lines, "warning: "+loss)
			}
			err := confirm(append(lines, d.Needs))
			confirmed = err == nil
			return err
		},
		Steps: func(d departure) []operation.Step {
			return (&departing{Move: m, departure: d, stops: map[string]string{}}).steps()
		},
	}.Run(ctx)
	switch refusal, refused := errors.AsType[*cluster.Error](err); {
	case err == nil, m.last.Phase() != setup.Closing:
	case ctx.Err() != nil:
		m.fleet.Note("the sites may still be closed to visitors; %s", finishOrResume)
		return ctx.Err()
	case confirmed:
		return installer.ErrBackup.Because("the final backup has not finished, and the sites may still be closed to visitors: %s", envops.Explain(err)).
			Hinted(finishOrResume)
	case refused: // The refusal's own hint may suggest commands that are blocked during a move.
		return refusal.Hinted(finishOrResume)
	}
	return err
}

func (m *Move) observe(ctx context.Context) (f facts, err error) {
	p, err := apply.SwitchDaemons(m.fleet, plan.SwitchOff).Decide(ctx)
	if err != nil {
		return f, err
	}
	if p.Refusal != nil {
		return f, p.Refusal
	}
	if f.Backup, err = (installer.Backups{Fleet: m.fleet}).State(ctx); err != nil {
		return f, err
	}
	if m.last != nil {
		f.Earlier = *m.last
	}
	f.Volumes = m.fleet.Volumes(ctx, m.fleet.Folder.DeployHosts)
	for _, host := range m.fleet.Folder.DeployHosts {
		if _, answered := f.Volumes[m.fleet.HostName(host)]; !answered {
			return f, plan.ErrBlocked.Because("%s does not answer, so it may have files that no backup has; nothing was changed", host).
				Hinted("bring it back; if it is lost for good: forgeyard fleet remove %s --lost", host)
		}
	}
	if f.Credentials, err = m.credentialWarnings(ctx); err != nil {
		return f, err
	}
	err = m.fleet.WithSession(func(s installer.Session) (err error) {
		if f.Maintenance, err = envops.Ask(ctx, s.API.Maintenance); err == nil {
			f.Environments, err = readEnvironments(ctx, s)
		}
		return err
	})
	return f, err
}

// readEnvironments lists the environments. It reads each one that runs and uses another again, because a list does
// not show that an undo has taken its version back.
func readEnvironments(ctx context.Context, s installer.Session) ([]service.Environment, error) {
	all, err := s.List(ctx)
	if err != nil {
		return nil, err
	}
	for i, e := range all {
		if envops.IsStarted(e) && len(e.Settings.Uses) > 0 {
			if all[i], err = s.Read(ctx, e.Name); err != nil {
				return nil, err
			}
		}
	}
	return all, nil
}

// credentialWarnings names the secrets and logins that exist only as files on a host. A service may not start without them on the new server.
func (m *Move) credentialWarnings(ctx context.Context) (warnings []string, _ error) {
	for _, host := range m.fleet.Folder.DeployHosts {
		out, err := m.fleet.Machines.Run(ctx, host, machine.Credentials, nil)
		if err != nil {
			return nil, installer.ErrHost.Because("%s cannot be inspected; nothing was changed: %v", host, err).Hinted("fix the cause, and repeat the command")
		}
		for _, path := range installer.ValuesOf("credentials", out) {
			warnings = append(warnings, fmt.Sprintf("%s has credentials in %s, which no backup contains; "+
				"copy them to the same path on the new server first, with their owner and mode", host, path))
		}
	}
	return warnings, nil
}

// departing runs the steps of a departure.
type departing struct {
	*Move
	departure

	mu    sync.Mutex
	stops map[string]string // stops maps each environment to the id of the rollout that has stopped it.
}

func (m *departing) steps() (steps []operation.Step) {
	if m.last.Phase() == setup.Serving {
		steps = append(steps, operation.Step{Name: "rehearse", Do: m.rehearse})
	}
	return append(steps,
		operation.Step{Name: "record-move", Do: func(context.Context) error { return m.save(m.Record) }},
		m.step("allow-changes", func(ctx context.Context, s installer.Session) error { return revive.AllowChanges(ctx, s, *m.last) }),
		operation.Step{Name: "back-up-record", Do: m.backUpRecord},
		m.step("await-tasks", m.awaitTasks),
		m.step("stop-environments", m.stopEnvironments),
		m.step("back-up-environments", m.backUpEnvironments),
		m.step("refuse-changes", m.refuseChanges),
		operation.Step{Name: "take-snapshot", Do: m.takeSnapshot},
		operation.Step{Name: "switch-daemons-off", Do: apply.SwitchDaemons(m.fleet, plan.SwitchOff).Run},
	)
}

// rehearse runs every backup once while the websites are still serving. That finds a broken backup early, and leaves less to upload during the downtime.
func (m *departing) rehearse(ctx context.Context) error {
	m.fleet.Note("taking a first backup of everything while the sites are still serving")
	var list []service.Environment
	var state model.FleetBackup
	err := m.fleet.WithSession(func(s installer.Session) (err error) {
		if err := envops.InTurns(ctx, envops.Independent(m.BackUp), func(i int) error { return s.BackUp(ctx, m.BackUp[i]) }); err != nil {
			return err
		}
		if state, err = (installer.Backups{Fleet: m.fleet}).Take(ctx); err != nil {
			return err
		}
		list, err = s.List(ctx)
		return err
	})
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if err != nil {
		return installer.ErrBackup.Because("%s", envops.Explain(err)).Hinted("nothing was stopped; fix the cause, and repeat forgeyard fleet backup --last")
	}
	return checkOneHistory(list, state.Fork)
}

// backUpRecord puts the move's record into the fleet's snapshots. If the server is lost during the move, a restore then knows what
// to start and to open. Each maintenance is recorded before it is requested, because the answer may be lost.
func (m *departing) backUpRecord(ctx context.Context) error {
	for _, name := range append([]string{setup.WholeCluster}, m.last.Closed...) {
		m.last.Began[name] = setup.Maintenance{Reason: moveReason}
	}
	if err := m.save(*m.last); err != nil {
		return err
	}
	_, err := installer.Backups{Fleet: m.fleet}.Take(ctx)
	return err
}

// awaitTasks waits for running tasks while the websites are still open, so that a long task does not lengthen the downtime.
func (m *departing) awaitTasks(ctx context.Context, s installer.Session) error {
	return envops.InTurns(ctx, envops.Independent(m.Record.Stopped), func(i int) error { return s.AwaitCommands(ctx, m.Record.Stopped[i]) })
}

func (m *departing) stopEnvironments(ctx context.Context, s installer.Session) error {
	return envops.InTurns(ctx, m.Order, func(i int) error {
		name := m.Order[i].Environment
		if slices.Contains(m.Record.Closed, name) {
			if err := m.closeSite(ctx, s, name); err != nil {
				return err
			}
		}
		e, err := s.Stop(ctx, name)
		if err != nil {
			return err
		}
		m.mu.Lock()
		m.stops[name] = e.Live.ID
		m.mu.Unlock()
		return s.AwaitCommands(ctx, name)
	})
}

func (m *departing) closeSite(ctx context.Context, s installer.Session, name string) error {
	s.Note("%s: showing the maintenance page", name)
	request := service.MaintenanceRequest{Reason: moveReason, MovesFleet: true}
	if err := s.RequestMaintenance(ctx, name, request); err != nil {
		return err
	}
	e, err := s.Read(ctx, name)
	if err != nil || e.Maintenance == nil {
		return err
	}
	return m.recordBegin(name, e.Maintenance.Since)
}

// recordBegin records when a maintenance has begun, so that a later one is not mistaken for it.
func (m *departing) recordBegin(name string, since time.Time) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.last.Began[name] = setup.Maintenance{Since: since, Reason: moveReason}
	return m.save(*m.last)
}

func (m *departing) backUpEnvironments(ctx context.Context, s installer.Session) error {
	changed := slices.DeleteFunc(slices.Clone(m.BackUp), func(name string) bool { return m.stops[name] == "" })
	return envops.InTurns(ctx, envops.Independent(changed), func(i int) error {
		s.Note("%s: taking its final backup", changed[i])
		return s.BackUp(ctx, changed[i])
	})
}

// refuseChanges makes the cluster read-only, and checks that nobody has started an environment before that.
func (m *departing) refuseChanges(ctx context.Context, s installer.Session) error {
	if err := s.SetClusterMaintenance(ctx, model.MaintenanceRequest{State: fsm.ReadOnly, Reason: moveReason}); err != nil {
		return err
	}
	now, err := envops.Ask(ctx, s.API.Maintenance)
	if err != nil {
		return err
	}
	if err := m.recordBegin(setup.WholeCluster, now.Since); err != nil {
		return err
	}
	list, err := s.List(ctx)
	if err != nil {
		return err
	}
	return checkStillStopped(list, m.stops)
}

func (m *departing) takeSnapshot(ctx context.Context) error {
	last := *m.last
	last.Complete = true
	if err := m.save(last); err != nil {
		return err
	}
	state, err := (installer.Backups{Fleet: m.fleet}).Take(ctx)
	if err != nil {
		return err
	}
	last.Snapshot = state.Snapshots[0].ID
	// The sites are closed, so give up quickly. The error is ignored, because this machine need not have restic or reach the repository.
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	_ = m.withRecovery(func(r setup.Recovery, scratch string) (err error) {
		last.Position, err = m.Repository(r).Locate(ctx, last.Snapshot, scratch)
		return err
	})
	return m.save(last)
}
