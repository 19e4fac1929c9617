// Package tasks runs an environment's scheduled tasks and the commands of `env exec`. It asks the daemon for the exclusive right to run each command (a claim),
// runs the command once within its lease, and reports its result.
package tasks

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/tail"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/eventloop"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/output"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/uplink"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

const (
	claimTimeout = 10 * time.Second
	// endsPerReport limits the number of command results in one report. Further results wait until the coordinator has stored the ones already sent.
	endsPerReport = 4
)

// Daemon is the interface through which a host asks a daemon for permission to run a command. The daemon grants that only once for each command.
type Daemon interface {
	Claim(ctx context.Context, environment string, c wire.Claim) (wire.ClaimedCommand, error)
}

// Runner runs a command of a revision; see process.Runner.
type Runner interface {
	Run(ctx context.Context, rev model.Revision, c process.Command, last *output.Tail) error
}

// Backups runs an environment's backup tasks (see model.Backup). Run returns a BackupResult only for
// taking a backup, for checking the restic repository, and for a drill.
type Backups interface {
	Run(ctx context.Context, job BackupJob) (*wire.BackupResult, error)
	// Answer takes the place of the process of an attached command.
	Answer(ctx context.Context, rev model.Revision, r model.DataRequest, c process.Command) error
}

// Skipped is the error of a drill that has shown nothing about the backup. It is the reason.
type Skipped string

func (s Skipped) Error() string { return string(s) }

// BackupJob is one run of a backup task.
type BackupJob struct {
	Task       string
	Repository wire.Repository
	Revision   model.Revision
	Stopped    bool      // the environment is stopped
	Until      time.Time // the deadline at which the task's processes are killed
	Log        io.Writer
}

// Config holds the dependencies for running the commands of one environment.
type Config struct {
	Environment string
	Loop        *eventloop.Loop
	Daemon      Daemon
	Runner      Runner
	Backups     Backups
	Logger      *slog.Logger
	// Stage puts a revision and its secrets back on the host when the environment is stopped.
	Stage func(context.Context, model.Revision) error
}

// Set holds the tasks and `env exec` commands of one environment. Only the environment's loop calls its methods, except Answer.
type Set struct {
	cfg Config

	commands map[string]*command  // by id
	ended    []wire.CommandReport // the results that the coordinator has not stored yet
	stops    sync.Map             // maps the id of a running command to its context.CancelCauseFunc
	streams  sync.Map             // maps a command's id to its *stream
}

// command is the state of a task or an `env exec` command that the coordinator has offered to this host, or that is still running.
type command struct {
	nonce    string
	revision *model.Revision // set while the host is asking for the right to run the command, and while the command runs
	claimed  *wire.ClaimedCommand
	failures int
	retryAt  time.Time
	// keylessSince is when no daemon first had the key of its secrets. Only its claims use it, one after the other.
	keylessSince time.Time
}

// keyPatience is how long a backup waits for a daemon that has the key of its secrets, which may be restarting.
const keyPatience = 30 * time.Second

// NewSet returns a set without commands.
func NewSet(cfg Config) *Set { return &Set{cfg: cfg, commands: map[string]*command{}} }

// Ended returns the results of commands that the coordinator has not stored yet. They must survive a reboot.
func (s *Set) Ended() []wire.CommandReport { return s.ended }

// Restore reloads, after a reboot, the command results that the coordinator has not stored yet. See Ended.
func (s *Set) Restore(ended []wire.CommandReport) { s.ended = ended }

// Len returns the number of commands that are being claimed or are running.
func (s *Set) Len() int { return len(s.commands) }

// MayWrite reports whether any command that is starting or running might write to the volumes. Backup tasks do not count.
func (s *Set) MayWrite() bool {
	for _, c := range s.commands {
		if c.revision != nil && (c.claimed == nil || !model.IsBackupTask(c.claimed.Task)) {
			return true
		}
	}
	return false
}

// Sync updates the set to match "named", the ids of the commands that the coordinator wants this host to run. It requests permission
// to start each new command, and runs it with the instance "live". It forgets finished commands that are no longer listed, because
// the coordinator has stored their results. For a stopped environment, pass the last live instance and set "stopped".
func (s *Set) Sync(named []string, live *wire.Instance, stopped bool) {
	s.ended = slices.DeleteFunc(s.ended, func(r wire.CommandReport) bool { return !slices.Contains(named, r.ID) })
	maps.DeleteFunc(s.commands, func(id string, c *command) bool { return c.revision == nil && !slices.Contains(named, id) })
	for id, c := range s.commands { // The coordinator withdraws a step of a restore that was given up.
		isStep := c.claimed != nil && c.claimed.Task == model.RestoreTask
		if isStep && !slices.Contains(named, id) && !s.cancel(id, "the coordinator") {
			s.cfg.Loop.WakeAt(time.Now().Add(100 * time.Millisecond)) // It is about to start or to end.
		}
	}
	for _, id := range named {
		if live == nil || slices.ContainsFunc(s.ended, func(r wire.CommandReport) bool { return r.ID == id }) {
			continue
		}
		if s.commands[id] == nil {
			s.commands[id] = &command{nonce: rand.Text()}
		}
		if c, instance := s.commands[id], *live; c.revision == nil && s.cfg.Loop.Due(c.retryAt) {
			c.revision = &instance.Revision
			s.cfg.Loop.Go(func() { s.attempt(id, c, instance, stopped) })
		}
	}
}

func (s *Set) attempt(id string, c *command, i wire.Instance, stopped bool) {
	asked := time.Now()
	ctx, cancel := context.WithTimeout(s.cfg.Loop.Context(), claimTimeout)
	claimed, err := s.cfg.Daemon.Claim(ctx, s.cfg.Environment, wire.Claim{Command: id, Instance: i.ID, Nonce: c.nonce})
	cancel()
	// Report the command as lost if the daemon permanently refuses to let it start. The daemon does that
	// if the command has already been started once, or is no longer assigned to this host.
	// A command whose secrets cannot be decrypted fails instead, so that its result names the cause.
	end := wire.CommandReport{ID: id, State: model.CommandLost, Reason: "the host or its keeper restarted while it ran"}
	refusal, _ := errors.AsType[uplink.Refusal](err)
	if refusal.NoKey && c.keylessSince.IsZero() {
		c.keylessSince = time.Now()
	}
	switch awaitsKey := refusal.NoKey && time.Since(c.keylessSince) < keyPatience; {
	case err == nil:
		s.cfg.Loop.Post(func() { c.claimed = &wire.ClaimedCommand{Task: claimed.Task} }) // keep a copy without the backup's secrets
		end = s.run(id, claimed, i.Revision, stopped, asked.Add(time.Duration(claimed.Timeout)))
	case refusal.Undecryptable && !awaitsKey:
		end.State, end.Reason = model.CommandFailed, "its secrets cannot be fetched: "+refusal.Reason
	case awaitsKey || !uplink.IsPermanent(err):
		s.cfg.Loop.Post(func() {
			if c.failures == 0 {
				s.cfg.Logger.Warn("cannot claim a command; will retry", "command", id, "err", err)
			}
			c.revision, c.retryAt = nil, time.Now().Add(backoff.Delay(c.failures, 100*time.Millisecond, 2*time.Second))
			c.failures++
		})
		return
	}
	if s.cfg.Loop.Context().Err() == nil { // if the keeper is stopping, the next keeper reports the command as lost
		s.cfg.Loop.Post(func() { delete(s.commands, id); s.ended = append(s.ended, end) })
	}
}

// run runs a command, and sends it SIGTERM at the given deadline.
func (s *Set) run(id string, g wire.ClaimedCommand, rev model.Revision, stopped bool, until time.Time) wire.CommandReport {
	ctx, cancel := context.WithDeadlineCause(s.cfg.Loop.Context(), until, fmt.Errorf("it did not end within %s", time.Duration(g.Timeout)))
	defer cancel()
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	s.stops.Store(id, stop)
	defer s.stops.Delete(id)
	log := tail.New(wire.MaxCommandLog)
	c := process.Command{
		Purpose: process.Task, Name: g.Task, Argv: rev.Service.Tasks[g.Task].Run, Args: rev.Service.Tasks[g.Task].Args,
		Until: until.Add(time.Duration(rev.Service.Drain)), Started: func() {}, Copy: log,
	}
	if g.Task == "" {
		stream := newStream(s.cfg.Loop.Context(), g.ExecRequest, stop)
		s.streams.Store(id, stream)
		defer func() {
			stream.end()
			s.cfg.Loop.Go(func() { stream.linger(); s.streams.Delete(id) })
		}()
		c.Purpose, c.Argv, c.Attached = process.Exec, g.Run, stream.attachment()
		if g.Terminal != nil {
			c.Env = map[string]string{"TERM": cmp.Or(g.Term, "xterm")}
		}
	}
	err := ctx.Err()
	if err == nil && stopped {
		err = s.cfg.Stage(ctx, rev)
	}
	var backup *wire.BackupResult
	switch request, isOfData := model.DataRequestOf(g.Run); {
	case err != nil:
	case isOfData && g.Task == "":
		err = s.cfg.Backups.Answer(ctx, rev, request, c)
	case g.Repository != nil:
		backup, err = s.cfg.Backups.Run(ctx, BackupJob{Task: g.Task, Repository: *g.Repository, Revision: rev, Stopped: stopped, Until: c.Until, Log: log})
	default:
		err = s.cfg.Runner.Run(ctx, rev, c, new(output.Tail))
	}
	end := wire.CommandReport{ID: id, Task: g.Task, State: model.CommandSucceeded, ExitCode: new(0), Log: string(log.Bytes()), Backup: backup}
	if exit := (process.ExitError{}); errors.As(err, &exit) {
		end.ExitCode = &exit.Code
	} else if err != nil {
		end.ExitCode = nil
	}
	skipped := g.Task == model.BackupDrillTask && (errors.As(err, new(Skipped)) || errors.Is(ctx.Err(), context.Canceled))
	if cause := context.Cause(ctx); cause != nil && !errors.Is(err, cause) {
		err = cause
	}
	if skipped {
		end.State, end.Reason, end.ExitCode = model.CommandMissed, err.Error(), nil
	} else if err != nil {
		end.State, end.Reason = model.CommandFailed, err.Error()
	}
	return end
}

// Answer handles a request about a running command. The request either cancels the command, sends
// input to an `env exec` command, or waits up to a second for its output.
func (s *Set) Answer(ctx context.Context, r wire.StreamRequest) *wire.StreamAnswer {
	if r.CancelBy != "" {
		return &wire.StreamAnswer{Cancelled: s.cancel(r.Command, r.CancelBy)}
	}
	if found, ok := s.streams.Load(r.Command); ok {
		return found.(*stream).answer(ctx, r)
	}
	return &wire.StreamAnswer{Unknown: true}
}

// cancel stops a running command with SIGTERM, and with SIGKILL after the service's drain time. It reports whether the command was running.
func (s *Set) cancel(id, by string) bool {
	stop, running := s.stops.Load(id)
	if running {
		stop.(context.CancelCauseFunc)(fmt.Errorf("it was cancelled by %s", by))
	}
	if found, ok := s.streams.Load(id); ok && running {
		found.(*stream).stopWaiting()
	}
	return running
}

// StopAll cancels all running commands. The caller must repeat the call in each iteration of the event loop, because a command may be about to start.
func (s *Set) StopAll(why error) {
	for _, c := range s.commands {
		if c.revision != nil {
			s.cfg.Loop.WakeAt(time.Now().Add(100 * time.Millisecond)) // A command that is about to start cannot be cancelled yet, so check again soon.
		}
	}
	s.stops.Range(func(id, stop any) bool {
		stop.(context.CancelCauseFunc)(why)
		if found, ok := s.streams.Load(id); ok {
			found.(*stream).stopWaiting()
		}
		return true
	})
}

// StopWriters is like StopAll, but lets the backup tasks go on.
func (s *Set) StopWriters(by string) {
	for id, c := range s.commands {
		if c.claimed != nil && !model.IsBackupTask(c.claimed.Task) && !s.cancel(id, by) {
			s.cfg.Loop.WakeAt(time.Now().Add(100 * time.Millisecond)) // It is about to start or to end.
		}
	}
}

// Reports lists the commands that are running, and the first few of those that have finished.
func (s *Set) Reports() (reports []wire.CommandReport) {
	for _, id := range slices.Sorted(maps.Keys(s.commands)) {
		if g := s.commands[id].claimed; g != nil {
			reports = append(reports, wire.CommandReport{ID: id, Task: g.Task, State: model.CommandRunning})
		}
	}
	return append(reports, s.ended[:min(len(s.ended), endsPerReport)]...)
}

// Revisions returns the revisions that the set's commands use. Their files must not be deleted.
func (s *Set) Revisions() (revisions []*model.Revision) {
	for _, c := range s.commands {
		if c.revision != nil {
			revisions = append(revisions, c.revision)
		}
	}
	return revisions
}
