// This file restores a database elsewhere. The rollout has no host. Each of its steps is a run of model.RestoreTask on
// any host, and is repeated after a failover or the loss of that host.
//
//	phase   step    next
//	fetch   load    hold or apply; revert if it fails
//	hold    none    apply, once the applications have stopped
//	apply   switch  live; after a failure or an abort, the step drop decides between live and revert
//	revert  drop    reverted
//
// So the rollout ends as the server has confirmed, unless it is aborted while the server cannot be reached.

package plan

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

const (
	// A step is tried maxStepRuns times, with a pause of stepPause. That outlasts a failover of Patroni.
	maxStepRuns, stepPause = 10, 10 * time.Second
	// maxDropRuns is how often an aborted switch tries to learn its outcome.
	maxDropRuns = 3
)

// givenUp returns why a restore must not go on, whatever its steps have achieved, or "".
func (p *Planner) givenUp(r *record.Rollout) string {
	switch {
	case r.AbortedBy != "":
		return r.AbortReason()
	case r.Progress.Generation != p.term.Generation:
		return "the fleet's database was recovered while it ran"
	case p.Deleted:
		return "the environment was deleted"
	}
	return ""
}

// isSwitching reports whether a database elsewhere may be renamed at any moment. Nothing overrules that rollout.
func (p *Planner) isSwitching() bool {
	return p.Running.RestoresExternal() && p.Running.Progress.Phase == model.Apply
}

// advanceExternal moves the restore of a database elsewhere on by at most one phase.
func (p *rolloutPlanner) advanceExternal(r *record.Rollout) {
	steps := p.StepsOf(r.ID)
	switch r.Progress.Phase {
	case model.Revert:
		tried := steps.Dropped || steps.Action == wire.DropDatabase && steps.Retries > 0
		if tried || p.age(later(r.Progress.Since, p.term.Since)) > stepTimeout {
			p.finish(r, model.Reverted, nil)
		}
	case model.Apply:
		p.noteRetry(r, steps, steps.Action != wire.LoadDatabase && !steps.Switched)
		p.awaitSwitch(r, steps)
	default:
		p.noteRetry(r, steps, steps.Loaded.New == 0)
		p.awaitLoad(r, steps)
	}
}

// noteRetry shows why the last step is repeated, for as long as the rollout still waits for that step.
func (p *rolloutPlanner) noteRetry(r *record.Rollout, steps record.RestoreSteps, isAwaited bool) {
	reason := ""
	if isAwaited && steps.RetryCause != "" {
		reason = "trying again after: " + steps.RetryCause
	}
	if r.Progress.Reason != reason {
		r.Progress.Reason = reason
		p.store(r)
	}
}

func (p *rolloutPlanner) awaitLoad(r *record.Rollout, steps record.RestoreSteps) {
	phase := r.Progress.Phase
	switch reason := cmp.Or(p.givenUp(r), steps.Failure, p.undoFailure(r), p.holdFailure(r), p.backupFailure(r)); {
	case reason != "":
		r.Progress.Survived, r.Progress.Disputed = steps.Survived, steps.Disputed
		p.revert(r, failure{reason: reason})
	case phase == model.Stage:
		p.enter(r, model.Fetch)
	case steps.Loaded.New == 0, p.awaitsApplication(r):
	case phase == model.BackUp && p.awaitBackups(r):
	default:
		r.Progress.Restored = steps.Snapshot
		r.Progress.Snapshot = steps.Snapshot.Summary() + ", version " + cmp.Or(steps.Snapshot.Version, "unknown")
		next, _ := nextPhase(r)
		p.enter(r, next.name)
	}
}

func (p *rolloutPlanner) awaitSwitch(r *record.Rollout, steps record.RestoreSteps) {
	isUnknown := steps.Action == wire.DropDatabase && steps.Retries >= maxDropRuns
	hasNoHost := len(p.snapshot.Runners(p.Environment, model.RestoreTask)) == 0 &&
		p.age(later(r.Progress.Since, p.term.Since)) > stepTimeout
	switch reason := p.givenUp(r); {
	case steps.Switched:
		p.decide(r)
		p.receipt.Warning = steps.Warning
	case steps.Dropped:
		p.revert(r, failure{reason: cmp.Or(steps.Failure, reason)})
	case reason != "" && (isUnknown || hasNoHost):
		r.Progress.Reason = fmt.Sprintf("%s, and it is not known whether the databases were switched: %s; "+
			"when the server is back, restore the snapshot that you want", reason,
			cmp.Or(steps.RetryCause, "no host can ask the server"))
		p.finish(r, model.Failed, nil)
	}
}

// nextAction returns the step that a restore needs now, or "".
func (p *Planner) nextAction(r *record.Rollout, steps record.RestoreSteps) wire.RestoreAction {
	switch phase := r.Progress.Phase; {
	case steps.Switched || steps.Dropped:
	case phase == model.Revert, phase == model.Apply && (steps.Failure != "" || p.givenUp(r) != ""):
		return wire.DropDatabase
	case phase == model.Apply:
		return wire.SwitchDatabase
	case phase == model.Fetch && steps.Loaded.New == 0 && steps.Failure == "":
		return wire.LoadDatabase
	}
	return ""
}

// requestRestoreStep adds the next step of a running restore of a database elsewhere.
func (p *commandPlanner) requestRestoreStep() {
	r := p.Running
	if !r.RestoresExternal() || p.OpenStart(model.RestoreTask) != nil {
		return
	}
	steps := p.StepsOf(r.ID)
	action := p.nextAction(r, steps)
	isRetry := action == steps.Action
	if action == "" || isRetry && p.age(steps.RetryAt) < stepPause {
		return
	}
	if !isRetry {
		steps.Action, steps.Retries, steps.RetryCause = action, 0, ""
	}
	p.LastBackup.Restore = steps
	p.commands.Backup = &p.LastBackup
	step := wire.RestoreStep{
		Rollout: r.ID, Action: action, Snapshot: r.Restore.Snapshot, IfEmpty: r.Restore.IfEmpty, Loaded: steps.Loaded,
		Contents: steps.Snapshot,
	}
	p.commands.Added = append(p.commands.Added, record.Command{
		Command: model.Command{ID: ulid.Make().String(), Task: model.RestoreTask, State: model.CommandWaiting},
		Request: record.CommandRequest{Restore: &step},
	})
}

// isUnwanted reports whether a command is a step that its restore no longer needs. Its host then cancels it.
func (p *Planner) isUnwanted(c *record.Command) bool {
	if c.Task != model.RestoreTask {
		return false
	}
	steps := p.LastBackup.Restore
	isOver := !p.Running.RestoresExternal() || p.Running.ID != steps.Rollout
	return isOver || steps.Action == wire.LoadDatabase && p.Running.Progress.Phase == model.Revert
}

// recordRestoreStep stores the result of a step that has just ended.
func (p *commandPlanner) recordRestoreStep(c record.Command) {
	var outcome wire.RestoreOutcome
	for _, report := range p.Reports[c.Host].Commands {
		if report.ID == c.ID && report.Backup != nil && report.Backup.Restore != nil {
			outcome = *report.Backup.Restore
		}
	}
	steps := &p.LastBackup.Restore
	p.commands.Backup = &p.LastBackup
	steps.Warning = strings.Trim(steps.Warning+"; "+outcome.Warning, "; ")
	switch isRefused := c.State == model.CommandFailed && !outcome.Interrupted; {
	case outcome.Switched:
		steps.Switched, steps.Aside = true, outcome.Aside
		if steps.Origin.Fleet != "" {
			p.LastBackup.Branch = record.Branch{Generation: p.term.Generation, From: steps.Origin}
		}
	case c.State == model.CommandSucceeded && steps.Action == wire.DropDatabase:
		steps.Dropped = true
	case c.State == model.CommandSucceeded && outcome.Loaded.New != 0:
		steps.Snapshot, steps.Loaded, steps.Origin = outcome.Snapshot, outcome.Loaded, outcome.Origin
	case outcome.Disputed: // A second database on that server may be another fleet's, so none is dropped.
		steps.Failure, steps.Disputed, steps.Dropped = c.Reason, true, steps.Retries == 0
	case steps.Action != wire.DropDatabase && (isRefused || steps.Retries+1 >= maxStepRuns):
		steps.Failure, steps.Survived = cmp.Or(c.Reason, "its step has ended as "+string(c.State)), outcome.Survived
	default:
		steps.Retries++
		steps.RetryCause, steps.RetryAt = c.Reason, p.now()
	}
}

// recordIdentity stores what a task has found out about the identity of a database elsewhere.
func (p *commandPlanner) recordIdentity(result *wire.BackupResult) {
	if result != nil && result.Identity != nil {
		p.LastBackup.Identity = p.LastBackup.Identity.After(*result.Identity, p.term.Generation, p.now())
		p.commands.Backup = &p.LastBackup
	}
}

// failIfAbandoned fails a backup that lacks an application's writes, because that has the URL of another database. The
// snapshot still counts, since other applications may use this one.
func (p *commandPlanner) failIfAbandoned(c *record.Command, result *wire.BackupResult) {
	hasSucceeded := c.Task == model.BackupTask && c.State == model.CommandSucceeded
	if !hasSucceeded || result == nil || result.Identity == nil || !p.IsExternal() {
		return
	}
	if stray, found := result.Identity.Departed(); found {
		c.State, c.ExitCode = model.CommandFailed, nil
		c.Reason = fmt.Sprintf("the snapshot may be of an abandoned database: %s; if the database has moved, store "+
			"its new URL: forgeyard secret set %s --env %s --restart",
			stray.Explain(p.Name), p.Settings.External.URLSecret, p.Name)
		p.LastBackup.Identity.StrayBackup = c.ID
	}
}

// oneBackupHost narrows the hosts that could run a task of a database elsewhere to one. The tasks of a repository must
// share a host, because a host takes restic's locks for its own leftovers. The same host also has the last dump.
func (p *commandPlanner) oneBackupHost(c *record.Command, able []string) []string {
	for _, other := range p.Commands {
		isBusy := other.State == model.CommandRunning ||
			other.State == model.CommandWaiting && slices.Contains(able, other.Host)
		if isBusy && other.ID != c.ID && model.IsBackupTask(other.Task) {
			return slices.DeleteFunc(able, func(host string) bool { return host != other.Host })
		}
	}
	if i := slices.Index(able, c.Host); i >= 0 && p.age(*c.OfferedAt) >= offerTime {
		return []string{able[(i+1)%len(able)]}
	} else if i >= 0 {
		return []string{c.Host}
	}
	// The host of a task that has failed may be the cause, so the next run goes to another.
	for _, s := range p.Schedules {
		if s.Task != model.BackupTask || s.Last == nil {
			continue
		}
		if i := slices.Index(able, s.Last.Host); i >= 0 && s.Last.State == model.CommandSucceeded {
			return []string{able[i]}
		} else if i >= 0 {
			return []string{able[(i+1)%len(able)]}
		}
	}
	return able[:min(1, len(able))]
}
