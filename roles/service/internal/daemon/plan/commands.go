// This file plans one-off commands: which are due, which host is offered each, and how they end.
//
// The coordinator never starts one. A host claims it, and PostgreSQL grants one claim (gateway/claim.go). So a command
// that still waits can safely be offered to another host, and one that runs ends only by its report, its lease or the
// removal of its host.

package plan

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

const (
	// taskPatience and execPatience are the maximum delays between the request and the start of a task or an `env exec` command.
	taskPatience, execPatience = 10 * time.Minute, 30 * time.Second
	// offerTime is how long a host has to accept a task. After that, the task is offered to the next host.
	offerTime = 10 * time.Second
	// execOfferTime is how long a host has to acknowledge an order that contains an `env exec` command. It is short, because a person is waiting.
	execOfferTime = 3 * time.Second
	// dueAtOnce limits how many scheduled starts of one task are recorded in a single planning step.
	dueAtOnce = 200
	// maxCatchUp is how far back a scheduled task's missed starts are recorded individually. All older missed starts share one record.
	maxCatchUp = 24 * time.Hour
)

// CommandChanges holds the changes to commands and task schedules that one planning step must store.
type CommandChanges struct {
	Updated   []CommandUpdate
	Added     []record.Command
	Schedules []record.Schedule
	// Rewound lists the entries of Schedules whose NextAt was moved to an earlier time, because it had been
	// computed while the clock was too far ahead. Starts due at or after the new NextAt do not count as missed.
	Rewound   []record.Schedule
	Removed   []string // the names of removed tasks
	Backup    *record.LastBackup
	Snapshots []model.Snapshot // if not nil, replaces the stored list of backup snapshots
}

// CommandUpdate is a change of a command's row.
// It applies only if the row is unchanged since the planner read it, because a host may have claimed the command meanwhile.
type CommandUpdate struct {
	record.Command
	Was   model.CommandState
	Lease *time.Time
}

// Empty reports whether there is nothing to store.
func (c CommandChanges) Empty() bool {
	return len(c.Updated)+len(c.Added)+len(c.Schedules)+len(c.Removed) == 0 && c.Backup == nil
}

// commandPlanner collects the changes to commands.
type commandPlanner struct {
	*Planner
	commands CommandChanges
}

// CommandChanges plans the next state changes of the environment's tasks and commands, and returns
// them. It also updates the commands in the planner's environment.
func (p *Planner) CommandChanges() CommandChanges {
	commands := commandPlanner{Planner: p}
	commands.plan()
	return commands.commands
}

// recordBackup stores the result of a backup, or of a check of the backup repository.
func (p *commandPlanner) recordBackup(result wire.BackupResult, c record.Command) {
	p.recordLog(result, c)
	p.recordInterim(result)
	switch {
	case result.Restore != nil, result.Taken.ID == "" && !result.Checked:
		return
	case result.Taken.DiscardedBy != "":
		p.recordDiscardedSnapshot(result)
		return
	}
	p.LastBackup = p.LastBackup.After(result, p.term.Generation, c.RequestedAt)
	p.commands.Backup = &p.LastBackup
	if result.Checked {
		return
	}
	p.commands.Snapshots = slices.Clone(result.Snapshots)
	for i, s := range result.Snapshots {
		if s.ID == result.Taken.ID {
			p.commands.Snapshots[i].RequestedAt, p.commands.Snapshots[i].StoredAt = c.RequestedAt, p.now()
		}
	}
	if !result.Oversized {
		p.LastBackup.SQLite = result.SQLite
	}
	p.LastBackup.Method = ""
	if p.Served != nil && p.Served.Revision.ID == c.Revision {
		p.LastBackup.Method = record.BackupMethod(p.Served)
	}
}

func (p *commandPlanner) plan() {
	for i := range p.Commands {
		c := &p.Commands[i]
		if u := (CommandUpdate{Was: c.State, Lease: c.LeaseUntil}); p.judgeCommand(c) {
			u.Command = *c
			p.commands.Updated = append(p.commands.Updated, u)
			if c.Task == model.BackupDrillTask && c.State.Final() {
				p.recordDrill(*c)
			}
			if c.Task == model.RestoreTask && c.State.Final() {
				p.recordRestoreStep(*c)
			}
			if c.ID == p.LastBackup.AfterRestore.Discarded && c.State.Final() {
				p.recordDiscarded(*c)
			}
		}
	}
	tasks := p.Tasks()
	if !p.Serves() { // the tasks of a stopped environment run only on request
		tasks = nil
	}
	delete(tasks, model.RestoreTask)
	for _, s := range p.Schedules {
		if _, has := tasks[s.Task]; !has {
			p.commands.Removed = append(p.commands.Removed, s.Task)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(tasks)) {
		p.schedule(name, tasks[name])
	}
	p.requestRestoreStep()
	p.followRestore()
	p.requestBase()
	p.scheduleDrill()
	p.requestInterim()
}

// restored reports whether the database has been restored from a backup since the task's schedule was
// stored. If so, the task may have run at times that the database no longer records.
func (p *commandPlanner) restored(task string) bool {
	return slices.ContainsFunc(p.Schedules, func(s record.Schedule) bool { return s.Task == task && s.Generation != p.term.Generation })
}

const mayHaveRun = "the database was restored, so it may have run already"

// judgeCommand advances the state of one command, and reports whether it changed.
func (p *commandPlanner) judgeCommand(c *record.Command) bool {
	var report wire.CommandReport
	if i := slices.IndexFunc(p.Reports[c.Host].Commands, func(r wire.CommandReport) bool { return r.ID == c.ID }); i >= 0 {
		report = p.Reports[c.Host].Commands[i]
	}
	task, live := p.Tasks()[c.Task]
	running, waited := c.State == model.CommandRunning, p.age(c.RequestedAt)
	isDrill := c.Task == model.BackupDrillTask
	switch {
	case report.State == model.CommandSucceeded, report.State == model.CommandFailed, report.State == model.CommandLost && running,
		report.State == model.CommandMissed && isDrill:
		c.State, c.ExitCode, c.Reason, c.Log = report.State, report.ExitCode, report.Reason, report.Log
		p.recordIdentity(report.Backup)
		p.failIfAbandoned(c, report.Backup)
		if report.Backup != nil && model.IsBackupTask(c.Task) && !isDrill {
			p.recordBackup(*report.Backup, *c)
		}
	// Mark a running backup as lost if its host is absent and is no longer the environment's home.
	// Otherwise it would block backups on the new home until its lease expired.
	case running && model.IsBackupTask(c.Task) && p.Waits(c.Host) && !p.hosts[c.Host].Present:
		c.State, c.Reason = model.CommandLost, c.Host+" is absent, and is no longer the home"
	case p.isUnwanted(c):
		c.State, c.Reason = model.CommandLost, "its restore was given up"
		if !running {
			c.State = model.CommandMissed
		}
	case running && model.IsBackupTask(c.Task) && p.IsExternal() && p.lost(c.Host): // Another host takes over.
		c.State, c.Reason = model.CommandLost, fmt.Sprintf("%s has been absent for %s", c.Host, record.TokenTTL)
	case running && p.removed(c.Host):
		c.State, c.Reason = model.CommandLost, c.Host+" was removed from the fleet while it ran"
	case running && p.leaseEnded(c):
		c.State, c.Reason = model.CommandLost, c.Host+" has not reported its end, and its lease is over"
	case running:
		return false
	case c.Task == "" && waited > execPatience:
		c.State, c.Reason = model.CommandMissed, fmt.Sprintf("%s did not start it within %s", c.Host, execPatience)
	case c.Task == "":
		return p.reofferExec(c)
	case !live:
		c.State, c.Reason = model.CommandMissed, "the live revision no longer has the task"
	case c.DueAt != nil && !p.Serves():
		c.State, c.Reason = model.CommandMissed, "the environment was stopped"
	case p.restored(c.Task):
		c.State, c.Reason = model.CommandMissed, mayHaveRun
	case c.Task == model.BackupAcceptTask: // accepting a backup changes only the database, so it needs no host
		c.State, p.LastBackup = model.CommandSucceeded, p.LastBackup.Accepted()
		p.commands.Backup = &p.LastBackup
	case waited > taskPatience && p.mayRunUnrecorded(c.Task, task) != "":
		c.State, c.Reason = model.CommandMissed, "the database was restored, and "+p.mayRunUnrecorded(c.Task, task)+" may still be running the task"
	case waited > taskPatience:
		c.State, c.Reason = model.CommandMissed, fmt.Sprintf("no host could start it within %s", taskPatience)
	case p.awaitsTurn(*c):
		return false
	default:
		return p.offer(c, task)
	}
	return true
}

// leaseEnded reports whether a command's lease has expired. After a change of coordinator it returns false
// until the hosts have had time to reconnect, since a host may still report that the command succeeded.
func (p *commandPlanner) leaseEnded(c *record.Command) bool {
	until := *c.LeaseUntil
	if c.StartedAt != nil {
		until = p.notInFuture(*c.StartedAt).Add(until.Sub(*c.StartedAt))
	}
	return p.now().After(later(until, p.term.Since.Add(2*reconnectTime)))
}

// offer assigns a waiting task to the next host in round-robin order. It reports whether the task got a new host.
func (p *commandPlanner) offer(c *record.Command, task model.Task) bool {
	hosts := p.snapshot.Runners(p.Environment, c.Task)
	if p.IsExternal() && model.IsBackupTask(c.Task) {
		hosts = p.oneBackupHost(c, hosts)
	}
	i := slices.Index(hosts, c.Host)
	if len(hosts) == 0 || p.mayRunUnrecorded(c.Task, task) != "" || i >= 0 && p.age(*c.OfferedAt) < offerTime {
		return false
	}
	if i < 0 {
		i = int(c.Ordinal % int64(len(hosts)))
	}
	c.Host, c.OfferedAt = hosts[(i+1)%len(hosts)], new(p.now())
	return true
}

// reofferExec moves a pending `env exec` command from an unresponsive host to the next host, and reports
// whether it did. It never moves the command if the user named the host, or if the service has volumes.
func (p *commandPlanner) reofferExec(c *record.Command) bool {
	if c.HostNamed || p.Served == nil || len(p.Served.Revision.Service.Volumes) > 0 {
		return false
	}
	hosts := p.snapshot.Runners(p.Environment, "")
	i := slices.Index(hosts, c.Host)
	responds := p.answered(c.Host) || p.age(*cmp.Or(c.OfferedAt, &c.RequestedAt)) < execOfferTime
	if len(hosts) == 0 || i >= 0 && (responds || len(hosts) == 1) {
		return false
	}
	c.Host, c.OfferedAt = hosts[(i+1)%len(hosts)], new(p.now())
	return true
}

// mayRunUnrecorded returns a host that may be running the task although the database has no record of that, or "". A database restore can
// lose such records. So for one lease period after a restore, each host is assumed to be running the task until it reports otherwise.
func (p *commandPlanner) mayRunUnrecorded(name string, task model.Task) string {
	unsure := slices.ContainsFunc(p.Schedules, func(s record.Schedule) bool {
		return s.Task == name && s.UnsureUntil != nil && p.now().Before(*s.UnsureUntil)
	})
	for _, h := range p.snapshot.Hosts {
		report := p.Reports[h.Name]
		running := slices.ContainsFunc(report.Commands, func(r wire.CommandReport) bool { return r.Task == name && r.State == model.CommandRunning })
		silent := report.Stamp.Generation != p.term.Generation && p.Member(h) && task.RunsOn(h)
		if p.Selects(h.Name) && (running && (h.Present || unsure) || silent && unsure) {
			return h.Name
		}
	}
	return ""
}

// schedule processes the task's scheduled start times that have passed. It records each as either a pending start or a missed one.
func (p *commandPlanner) schedule(name string, task model.Task) {
	var s record.Schedule
	if i := slices.IndexFunc(p.Schedules, func(s record.Schedule) bool { return s.Task == name }); i >= 0 {
		s = p.Schedules[i]
	}
	next := func(t model.Task, after time.Time) *time.Time {
		if at, err := t.Next(after); err == nil {
			return &at
		}
		return nil // The task has no schedule.
	}
	changed := s.Generation != p.term.Generation
	stored := model.Task{Cron: s.Cron, Zone: s.Zone}
	first := next(stored, p.now())
	clockWasAhead := first != nil && s.NextAt != nil && first.Before(*s.NextAt)
	if clockWasAhead {
		s.NextAt = first
		changed = true
		p.commands.Rewound = append(p.commands.Rewound, s)
	}
	leaseEnd := p.now().Add(wire.ClaimedCommand{ExecRequest: model.ExecRequest{Timeout: task.Timeout}}.Lease(p.Live.Revision))
	unsureTooLong := clockWasAhead && s.UnsureUntil != nil && s.UnsureUntil.After(leaseEnd)
	if p.restored(name) || unsureTooLong {
		s.UnsureUntil = &leaseEnd
	}
	for n := 0; s.NextAt != nil && !s.NextAt.After(p.now()); n++ {
		if n == dueAtOnce {
			p.commands.Schedules = append(p.commands.Schedules, s)
			return
		}
		c := record.Command{Command: model.Command{ID: ulid.Make().String(), Task: name, DueAt: s.NextAt, State: model.CommandMissed}}
		s.NextAt = next(stored, later(*s.NextAt, p.now().Add(-maxCatchUp)))
		changed = true
		switch open := p.OpenStart(name); {
		case p.restored(name):
			c.Reason = mayHaveRun
		case p.now().Sub(*c.DueAt) > taskPatience, s.NextAt != nil && !s.NextAt.After(p.now()):
			c.Reason = "the fleet had no coordinator or no database when it was due"
		case open != nil && open.State == model.CommandRunning:
			c.Reason = fmt.Sprintf("its previous run was still in progress on %s", open.Host)
		case open != nil:
			c.Reason = "its previous run was still waiting for a host"
		default:
			c.State = model.CommandWaiting
		}
		p.commands.Added = append(p.commands.Added, c)
	}
	if s.Task == "" || s.Cron != task.Cron || s.Zone != task.Zone {
		s, changed = record.Schedule{Task: name, Cron: task.Cron, Zone: task.Zone, NextAt: next(task, p.now()), UnsureUntil: s.UnsureUntil}, true
	}
	s.Generation = p.term.Generation
	if changed {
		p.commands.Schedules = append(p.commands.Schedules, s)
	}
}
