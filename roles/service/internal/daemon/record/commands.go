// This file reads one-off commands from the database, and decides on which hosts processes and tasks can run.

package record

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// BySchedule is the requester that is recorded for the scheduled runs of a task.
const BySchedule = "schedule"

// ByRestore is the requester that is recorded for the backups that follow a restore, and for the stop and the start of
// the other applications on its data.
const ByRestore = "restore"

// Command is a row of forge.commands without its log.
type Command struct {
	model.Command
	Ordinal   int64      `json:"ordinal"`
	OfferedAt *time.Time `json:"offered_at"`
	HostNamed bool       `json:"host_named"` // HostNamed reports that the caller of an exec has chosen the host.
	// Request is set only for a command that the coordinator is about to add.
	Request CommandRequest `json:"-"`
}

// CommandRequest is the value of the "request" column of forge.commands.
type CommandRequest struct {
	model.ExecRequest
	// Extra is true if the backup was requested by a user without permission to delete backups. Retention counts such backups separately.
	Extra bool `json:"extra,omitempty"`
	// Discarded is set for the backup of the data that a restore has replaced.
	Discarded *wire.Discarded `json:"discarded,omitempty"`
	// Note is set for model.BackupPointTask; see wire.Repository.
	Note string `json:"note,omitempty"`
	// Restore is set for model.RestoreTask.
	Restore *wire.RestoreStep `json:"restore,omitempty"`
}

// RequestCommandSQL stores a request for a task or a command, unless that conflicts with another.
const RequestCommandSQL = `
INSERT INTO forge.commands (id, environment, task, request, host, requested_by, idempotency_key)
  VALUES ($1, $2, $3, $4, $5, $6, nullif($7, '')) ON CONFLICT DO NOTHING`

// CommandJSON is the SQL expression that builds a Command from a row c of forge.commands.
const CommandJSON = `jsonb_build_object('id', c.id, 'ordinal', c.ordinal, 'environment', c.environment,
	'task', c.task, 'due_at', c.due_at, 'run', c.request->'run', 'host_named', c.request->>'host' <> '',
  'cancelled_by', c.cancelled_by,
  'state', c.state, 'host', c.host, 'offered_at', c.offered_at, 'version', c.version, 'revision', c.revision, 'exit_code', c.exit_code, 'reason', c.reason,
  'requested_by', c.requested_by, 'requested_at', c.requested_at, 'started_at', c.started_at, 'lease_until', c.lease_until, 'finished_at', c.finished_at)`

// Schedule is a row of forge.task_schedules.
type Schedule struct {
	Environment, Task, Cron, Zone string
	NextAt                        *time.Time
	Generation                    uint64
	// UnsureUntil is set after a database restore, which may have lost the record of a running execution
	// of the task. Such an execution could last until this time.
	UnsureUntil *time.Time
	Last        *model.Command // the task's most recent finished execution
}

const schedulesSQL = `
SELECT s.environment, s.task, s.cron, s.zone, s.next_at, s.generation, s.unsure_until,
       (SELECT ` + CommandJSON + ` FROM forge.commands c
       	WHERE (c.environment, c.task) = (s.environment, s.task) AND c.finished_at IS NOT NULL ORDER BY c.ordinal DESC LIMIT 1)
  FROM forge.task_schedules s WHERE $1 IN ('', s.environment) ORDER BY 1, 2`

// commandRows holds the rows about commands that Read loads.
type commandRows struct {
	open      []Command
	schedules []Schedule
}

func (r *commandRows) queue(from reader) {
	const openSQL = `SELECT ` + CommandJSON + `, environment FROM forge.commands c WHERE finished_at IS NULL AND $1 IN ('', environment) ORDER BY ordinal`
	queueRows(from, "a command", &r.open, pgx.RowTo[Command], openSQL)
	queueRows(from, "a task's schedule", &r.schedules, pgx.RowToStructByPos[Schedule], schedulesSQL)
}

func (r *commandRows) addTo(environments map[string]*Environment) {
	for _, c := range r.open {
		if e := environments[c.Environment]; e != nil {
			e.Commands = append(e.Commands, c)
		}
	}
	for _, s := range r.schedules {
		if e := environments[s.Environment]; e != nil {
			e.Schedules = append(e.Schedules, s)
		}
	}
}

// Tasks returns the environment's backup tasks, and the tasks of its most recent live revision. If the environment
// is stopped, it removes every task's schedule. With `background: false`, only the backup tasks keep theirs.
func (e *Environment) Tasks() map[string]model.Task {
	if e.Deleted || e.Served == nil {
		return nil
	}
	tasks := map[string]model.Task{}
	maps.Copy(tasks, e.Served.Revision.Service.Tasks)
	if e.KeepsLog() {
		maps.Copy(tasks, e.Settings.Backup.TasksWithLog())
	} else if e.Settings.Backup != nil {
		maps.Copy(tasks, e.Settings.Backup.Tasks())
	}
	if e.TakesInterims() {
		tasks[model.BackupInterimTask] = model.Task{Timeout: model.Duration(e.Settings.Backup.TimeLimit())}
	}
	if e.Running.RestoresExternal() {
		tasks[model.RestoreTask] = model.Task{Timeout: model.Duration(e.Running.Restore.Backup.TimeLimit())}
	}
	for name, t := range tasks {
		if !e.Serves() || !e.Settings.RunsBackground() && !model.IsBackupTask(name) {
			t.Cron, t.Zone = "", ""
			tasks[name] = t
		}
	}
	return tasks
}

// Restoring reports whether a restore or a move is running. No command starts meanwhile.
// The exception is the restore of an undo, while it waits for the application or for the backup of the present data.
func (e *Environment) Restoring() bool {
	r := e.Running
	return r != nil && r.Restore != nil && r.Progress.Phase != model.Hold && r.Progress.Phase != model.BackUp
}

// OpenStart returns the task's waiting or running execution, or nil.
func (e *Environment) OpenStart(task string) *Command {
	if i := slices.IndexFunc(e.Commands, func(c Command) bool { return c.Task == task && !c.State.Final() }); i >= 0 {
		return &e.Commands[i]
	}
	return nil
}

// Adopted lists the hosts that have switched to the live rollout, and are neither absent nor shutting down.
func (s Snapshot) Adopted(e *Environment) []model.Host {
	return slices.DeleteFunc(slices.Clone(s.Hosts), func(h model.Host) bool {
		r := e.Reports[h.Name]
		return e.Served == nil || !TakesWork(h) || !e.Member(h) || r.Decision != e.Live.ID || r.Rejected != ""
	})
}

// Runners lists the hosts that could start a task now. If task is "", it lists those that could start a command of `env exec`.
func (s Snapshot) Runners(e *Environment, task string) (names []string) {
	lacksHome := model.IsBackupTask(task) && !e.HasHome() && !e.IsExternal()
	isClosed := e.Closure != nil && !model.IsBackupTask(task)
	if lacksHome || isClosed || e.Restoring() && task != model.RestoreTask {
		return nil
	}
	t := e.Tasks()[task]
	hosts := s.Adopted(e)
	// Run backups on the host that holds the data, even if a restore of the fleet's database has lost the
	// record of its revision. That host is still serving.
	if home := s.Host(e.Home.Host); model.IsBackupTask(task) && TakesWork(home) && e.Holder() == home.Name {
		hosts = []model.Host{home}
	}
	for _, h := range hosts {
		if t.RunsOn(h) {
			names = append(names, h.Name)
		}
	}
	return names
}

// Unplaced names a process or task that none of the hosts would run. It returns "" if each has a host.
func (s Snapshot) Unplaced(hosts []string, service model.Service) string {
	labels := map[string][]string{}
	for name, p := range service.Processes {
		if p.Copies() > 0 {
			labels["the process "+name] = p.Hosts
		}
	}
	for name, t := range service.Tasks {
		labels["the task "+name] = t.Hosts
	}
	for _, what := range slices.Sorted(maps.Keys(labels)) {
		fits := func(h model.Host) bool { return slices.Contains(hosts, h.Name) && h.Carries(labels[what]) }
		if wanted := strings.Join(labels[what], " "); wanted != "" && !slices.ContainsFunc(s.Hosts, fits) {
			return fmt.Sprintf("%s needs a host with %s, and none of the environment's present hosts has that; give it with: forgeyard host label HOST %s",
				what, wanted, wanted)
		}
	}
	return ""
}
