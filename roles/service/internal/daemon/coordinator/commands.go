// Commands that run once: which are due, which host is offered each, and how they end. It is pure, as plan.go is.
//
// The coordinator never starts one. A host claims it, and PostgreSQL grants one claim (gateway/claim.go). So a command
// that still waits can safely be offered to another host, and one that runs ends only by its report or its lease.

package coordinator

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/oklog/ulid/v2"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

const (
	// taskPatience and execPatience are how long after its request a task or an exec may still start.
	taskPatience, execPatience = 10 * time.Minute, 30 * time.Second
	// offerTime is how long a host may take to claim a task before the next one is asked.
	offerTime = 10 * time.Second
	// dueAtOnce limits how many due times of one task a single step records.
	dueAtOnce = 200
)

// commandChanges is what a step stores about commands.
type commandChanges struct {
	updated   []commandUpdate
	added     []record.Command
	schedules []record.Schedule
	removed   []string // tasks
	backup    *wire.BackupResult
}

// commandUpdate applies only if the row is still as the planner has seen it. A claim may have come since.
type commandUpdate struct {
	record.Command
	was   model.CommandState
	lease *time.Time
}

func (c commandChanges) empty() bool {
	return len(c.updated)+len(c.added)+len(c.schedules)+len(c.removed) == 0
}

func (p *planner) planCommands() {
	for i := range p.Commands {
		c := &p.Commands[i]
		if u := (commandUpdate{was: c.State, lease: c.LeaseUntil}); p.judgeCommand(c) {
			u.Command = *c
			p.commands.updated = append(p.commands.updated, u)
		}
	}
	tasks := p.Tasks()
	if !p.Serves() { // its tasks run only on request
		tasks = nil
	}
	for _, s := range p.Schedules {
		if _, has := tasks[s.Task]; !has {
			p.commands.removed = append(p.commands.removed, s.Task)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(tasks)) {
		p.schedule(name, tasks[name])
	}
}

// restored reports whether the database has been restored since the task's schedule was stored. Starts may be missing then.
func (p *planner) restored(task string) bool {
	return slices.ContainsFunc(p.Schedules, func(s record.Schedule) bool { return s.Task == task && s.Generation != p.generation })
}

const mayHaveRun = "the database was restored, so it may have run already"

// judgeCommand reports whether it has changed the command.
func (p *planner) judgeCommand(c *record.Command) bool {
	var report wire.CommandReport
	if i := slices.IndexFunc(p.Reports[c.Host].Commands, func(r wire.CommandReport) bool { return r.ID == c.ID }); i >= 0 {
		report = p.Reports[c.Host].Commands[i]
	}
	task, live := p.Tasks()[c.Task]
	running, waited := c.State == model.CommandRunning, p.now().Sub(c.RequestedAt)
	switch {
	case report.State == model.CommandSucceeded, report.State == model.CommandFailed, report.State == model.CommandLost && running:
		c.State, c.ExitCode, c.Reason, c.Log = report.State, report.ExitCode, report.Reason, report.Log
		if report.Backup != nil && c.Task == model.BackupTask {
			p.commands.backup = report.Backup
		}
	case running && model.IsBackupTask(c.Task) && p.Waits(c.Host) && !p.hosts[c.Host].Present: // the new home must not wait for the lease
		c.State, c.Reason = model.CommandLost, c.Host+" is absent, and is no longer the home"
	case running && p.leaseEnded(c):
		c.State, c.Reason = model.CommandLost, c.Host+" has not reported its end, and its lease is over"
	case running:
		return false
	case c.Task == "" && waited > execPatience:
		c.State, c.Reason = model.CommandMissed, fmt.Sprintf("%s did not start it within %s", c.Host, execPatience)
	case c.Task == "":
		return false
	case !live:
		c.State, c.Reason = model.CommandMissed, "the live revision no longer has the task"
	case c.DueAt != nil && !p.Serves():
		c.State, c.Reason = model.CommandMissed, "the environment was stopped"
	case p.restored(c.Task):
		c.State, c.Reason = model.CommandMissed, mayHaveRun
	case waited > taskPatience && p.mayRunUnrecorded(c.Task, task) != "":
		c.State, c.Reason = model.CommandMissed, "the database was restored, and "+p.mayRunUnrecorded(c.Task, task)+" may still run an earlier start"
	case waited > taskPatience:
		c.State, c.Reason = model.CommandMissed, fmt.Sprintf("no host could start it within %s", taskPatience)
	default:
		return p.offer(c, task)
	}
	return true
}

// leaseEnded reports whether a command's lease has expired. It first gives the hosts time to report to a new coordinator,
// since the command may have succeeded long ago.
func (p *planner) leaseEnded(c *record.Command) bool {
	return p.now().After(later(*c.LeaseUntil, p.epochSince.Add(2*reconnectTime)))
}

// offer chooses a host for a task that waits, and reports whether that is a new one. The hosts take turns.
func (p *planner) offer(c *record.Command, task model.Task) bool {
	hosts := p.snapshot.Runners(p.Environment, c.Task)
	i := slices.Index(hosts, c.Host)
	if len(hosts) == 0 || p.mayRunUnrecorded(c.Task, task) != "" || i >= 0 && p.now().Sub(*c.OfferedAt) < offerTime {
		return false
	}
	if i < 0 {
		i = int(c.Ordinal % int64(len(hosts)))
	}
	c.Host, c.OfferedAt = hosts[(i+1)%len(hosts)], new(p.now())
	return true
}

// mayRunUnrecorded returns a host that may be running a task although no row says so, or "". For one lease after a
// change of generation, that is every host which has not reported the opposite in the new generation.
func (p *planner) mayRunUnrecorded(name string, task model.Task) string {
	unsure := slices.ContainsFunc(p.Schedules, func(s record.Schedule) bool {
		return s.Task == name && s.UnsureUntil != nil && p.now().Before(*s.UnsureUntil)
	})
	for _, h := range p.snapshot.Hosts {
		report := p.Reports[h.Name]
		running := slices.ContainsFunc(report.Commands, func(r wire.CommandReport) bool { return r.Task == name && r.State == model.CommandRunning })
		silent := report.Stamp.Generation != p.generation && p.Member(h) && task.RunsOn(h) && wire.Can(h, wire.CanCommands)
		if p.Selects(h.Name) && (running && (h.Present || unsure) || silent && unsure) {
			return h.Name
		}
	}
	return ""
}

// schedule records each due time that has passed, either as a waiting start of the task or as a missed one.
func (p *planner) schedule(name string, task model.Task) {
	var s record.Schedule
	if i := slices.IndexFunc(p.Schedules, func(s record.Schedule) bool { return s.Task == name }); i >= 0 {
		s = p.Schedules[i]
	}
	next := func(t model.Task, after time.Time) *time.Time {
		if at, err := t.Next(after); err == nil {
			return &at
		}
		return nil // it has no cron
	}
	changed := s.Generation != p.generation
	if p.restored(name) {
		s.UnsureUntil = new(p.now().Add(wire.ClaimedCommand{ExecRequest: model.ExecRequest{Timeout: task.Timeout}}.Lease(p.Live.Revision)))
	}
	for n := 0; s.NextAt != nil && !s.NextAt.After(p.now()); n++ {
		if n == dueAtOnce {
			p.commands.schedules = append(p.commands.schedules, s)
			return
		}
		c := record.Command{Command: model.Command{ID: ulid.Make().String(), Task: name, DueAt: s.NextAt, State: model.CommandMissed}}
		s.NextAt, changed = next(model.Task{Cron: s.Cron, Zone: s.Zone}, *s.NextAt), true
		switch open := p.OpenStart(name); {
		case p.restored(name):
			c.Reason = mayHaveRun
		case p.now().Sub(*c.DueAt) > taskPatience, s.NextAt != nil && !s.NextAt.After(p.now()):
			c.Reason = "the fleet had no coordinator or no database at its time"
		case open != nil && open.State == model.CommandRunning:
			c.Reason = fmt.Sprintf("its last start still ran on %s", open.Host)
		case open != nil:
			c.Reason = "its last start still waited for a host"
		default:
			c.State = model.CommandWaiting
		}
		p.commands.added = append(p.commands.added, c)
	}
	if s.Task == "" || s.Cron != task.Cron || s.Zone != task.Zone {
		s, changed = record.Schedule{Task: name, Cron: task.Cron, Zone: task.Zone, NextAt: next(task, p.now()), UnsureUntil: s.UnsureUntil}, true
	}
	s.Generation = p.generation
	if changed {
		p.commands.schedules = append(p.commands.schedules, s)
	}
}

// commandsOf returns the ids that a host's order names.
func (p *planner) commandsOf(host string) string {
	var ids []string
	for _, c := range p.Commands {
		if c.Host == host && !c.State.Final() {
			ids = append(ids, c.ID)
		}
	}
	return strings.Join(ids, " ")
}

// labelsOf returns a host's labels if they decide which processes it runs.
func (p *planner) labelsOf(h model.Host) string {
	none := &record.Rollout{}
	if cmp.Or(p.Live, none).Revision.Service.Narrowed() || cmp.Or(p.Running, none).Revision.Service.Narrowed() {
		return strings.Join(h.Labels, " ")
	}
	return ""
}

const (
	updateCommandSQL = `
UPDATE forge.commands SET (state, host, offered_at, exit_code, reason, log) = ($4, $5, $6, $7, $8, $9),
       finished_at = CASE WHEN $4 NOT IN ('waiting', 'running') THEN coordination.clock() END
 WHERE id = $1 AND state = $2 AND lease_until IS NOT DISTINCT FROM $3`
	addCommandSQL = `
INSERT INTO forge.commands (id, environment, task, due_at, requested_by, state, reason, finished_at)
VALUES ($1, $2, $3, $4, $5, $6, $7, CASE WHEN $6 = 'missed' THEN coordination.clock() END) ON CONFLICT ON CONSTRAINT commands_due_once DO NOTHING`
	scheduleSQL = `
INSERT INTO forge.task_schedules VALUES ($1, $2, $3, $4, $5, $6, $7)
ON CONFLICT (environment, task) DO UPDATE SET (cron, zone, next_at, generation, unsure_until) = ($3, $4, $5, $6, $7)`
	// pruneCommandsSQL always keeps the last start of each task, because doctor reports its result.
	pruneCommandsSQL = `
DELETE FROM forge.commands WHERE id IN (
  SELECT id FROM (SELECT id, finished_at, row_number() OVER (PARTITION BY environment, task ORDER BY ordinal DESC) AS place FROM forge.commands) c
   WHERE finished_at IS NOT NULL
     AND (place > $2 OR place > 1 AND $1::interval > interval '0' AND finished_at < coordination.clock() - $1::interval) LIMIT 5000)`
	keptCommands = 200 // of each task
)

func (c commandChanges) queue(b *pgx.Batch, environment string) {
	for _, u := range c.updated {
		b.Queue(updateCommandSQL, u.ID, u.was, u.lease, u.State, u.Host, u.OfferedAt, u.ExitCode, u.Reason, u.Log)
	}
	for _, a := range c.added {
		b.Queue(addCommandSQL, a.ID, environment, a.Task, a.DueAt, record.BySchedule, a.State, a.Reason)
	}
	for _, s := range c.schedules {
		b.Queue(scheduleSQL, environment, s.Task, s.Cron, s.Zone, s.NextAt, s.Generation, s.UnsureUntil)
	}
	if r := c.backup; r != nil {
		b.Queue(`UPDATE forge.environments SET last_backup = $2, snapshots = coalesce($3, snapshots) WHERE name = $1`,
			environment, record.LastBackup{Repository: r.Repository, Taken: r.Taken}, r.Snapshots)
	}
	if c.removed != nil {
		b.Queue(`DELETE FROM forge.task_schedules WHERE environment = $1 AND task = ANY ($2)`, environment, c.removed)
	}
}
