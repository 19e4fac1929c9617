// A unit keeps one process running: it starts the process, probes it, restarts it with backoff, and stops it.

package process

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/eventloop"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/front"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/output"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/probe"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

const (
	// restartWindow is how long a restart is counted in reports.
	restartWindow = 10 * time.Minute
	// stableAfter is how long a process must run before its restart backoff is reset.
	stableAfter = time.Minute
	// finishedAfter is how long a worker must have run before an exit with status 0 counts as normal. Some workers exit by design after a number of messages.
	finishedAfter = 10 * time.Second
)

// Config holds the dependencies that all Units of one environment share.
type Config struct {
	Proxy     *front.Front
	Loop      *eventloop.Loop
	Runner    *Runner
	Inherited *Inherited // may be nil
	Logger    *slog.Logger
}

// Status is the current state of a [Unit] and its process.
type Status struct {
	Healthy   bool
	Steady    bool // Steady is true once the current process has been healthy for the time set in health.steady.
	WasSteady bool // whether Steady has ever been true, even before a restart of the process
	Silent    bool // the process has open requests, and its probes time out
	// Unresponsive says why a running process is not healthy although it has not failed yet: it answers neither probes
	// nor visitors.
	Unresponsive string
	// Blocked says that the process cannot connect to an environment that it uses, and which firewall rule it needs.
	Blocked             string
	CutOff              bool           // whether Blocked includes a used environment
	Backend             *front.Backend // set from the time an HTTP process first becomes healthy until it exits
	Faults              int            // the number of failed starts, exits and losses of health, including those of the instance's workers
	Exits               int            // the number of Faults that were exits or failed starts
	Problem             string         // the last fault
	FailedHealthCommand bool           // whether the last fault of this process was a failure of health.command
	PortError           string         // why the public port cannot be opened
	Warnings            []wire.Warning // warnings about the probe, the image or the host
}

// Unit supervises one process of an instance: the web process or a worker. For a service that consists only
// of files, it activates those files instead. Only the environment's loop may call its exported methods.
type Unit struct {
	wire.Instance
	cfg    Config
	worker string // such as worker.2; "" for an instance's main unit
	stop   func()
	hurry  chan struct{} // a signal on this channel ends the restart backoff early
	tail   output.Tail
	failed func() // called by the loop after each fault; it may be nil

	// The Unit's goroutine does not write these fields directly. It posts its changes to the event loop.
	status   Status
	restarts []time.Time
	blamed   *Unit // the worker whose fault was the most recent
}

// startUnit starts a Unit, which keeps one process running. After the Unit is stopped and its
// processes have exited, the callback stopped runs on the event loop.
func startUnit(cfg Config, i wire.Instance, worker string, stopped func()) *Unit {
	// Do not use the event loop's context. When the keeper shuts down, this process must keep running until traffic has been routed away from it.
	ctx, cancel := context.WithCancel(context.Background())
	u := &Unit{Instance: i, cfg: cfg, worker: worker, stop: cancel, hurry: make(chan struct{}, 1)}
	cfg.Loop.Go(func() {
		u.keep(ctx)
		cfg.Loop.Post(stopped)
	})
	return u
}

// Status returns the state of u's process. A process that is unresponsive, or whose public port cannot be opened, is neither healthy nor steady.
func (u *Unit) Status() Status {
	s := u.status
	s.Healthy = s.Healthy && s.PortError == "" && s.Unresponsive == ""
	s.Steady = s.Steady && s.Healthy
	return s
}

// SetPortError records why the unit's public port cannot be opened; "" if it is open.
func (u *Unit) SetPortError(problem string) {
	if u.status.PortError != problem {
		u.status.PortError = problem
		u.cfg.Loop.Again()
	}
}

// SkipSteady lets a healthy process count as steady at once.
func (u *Unit) SkipSteady() {
	if s := &u.status; s.Healthy && !s.Steady {
		s.Steady, s.WasSteady = true, true
		u.cfg.Loop.Again()
	}
}

// Hurry restarts the process now if the unit is waiting out a backoff.
func (u *Unit) Hurry() {
	select {
	case u.hurry <- struct{}{}:
	default:
	}
}

// Restarts counts the restarts of the last ten minutes.
func (u *Unit) Restarts() int {
	u.restarts = slices.DeleteFunc(u.restarts, func(t time.Time) bool { return u.cfg.Loop.Due(t.Add(restartWindow)) })
	return len(u.restarts)
}

// Problem returns the reason why u's process is unhealthy, or "" if it is healthy or still starting.
func (u *Unit) Problem() string {
	s := u.Status()
	why := cmp.Or(s.PortError, s.Unresponsive, s.Problem)
	if s.Healthy || why == "" {
		return ""
	}
	return u.Revision.Version + ": " + why
}

// LastLines returns the output of the process that failed last, and whether that process was one of the instance's workers.
func (u *Unit) LastLines() (lines []string, ofWorker bool) {
	return cmp.Or(u.blamed, u).tail.Lines(), u.blamed != nil
}

// Key returns an identifier for u that is stable across keeper versions, so that an upgraded keeper can adopt u's process.
func (u *Unit) Key() string { return u.cfg.Runner.unitKey(u.ID, u.worker) }

// processName returns the name that labels this process in the logs. It is "" if the service has only one process.
func (u *Unit) processName() string {
	if len(u.Revision.Service.Processes) == 0 {
		return ""
	}
	return cmp.Or(u.worker, model.Web)
}

// idle reports whether u has no process to run. That is true of an instance's main Unit if the service
// has only workers on this host, and no web process.
func (u *Unit) idle() bool {
	return u.worker == "" && len(u.Revision.Service.Processes) > 0 && !u.Revision.Service.HasWeb()
}

func (u *Unit) keep(ctx context.Context) {
	if u.worker == "" {
		for _, warning := range u.Revision.Warnings() {
			observer{u, nil}.Warn(wire.WarnServiceFile, warning)
		}
	}
	if u.idle() {
		u.assumeSteady(nil)
		<-ctx.Done()
	}
	for failures := 0; ctx.Err() == nil; failures++ {
		began := time.Now()
		if u.Revision.Kind() == model.Files {
			u.ended(ctx, u.activate(ctx))
		} else if u.runProcess(ctx) {
			failures = -1
			continue
		}
		if time.Since(began) > stableAfter {
			failures = 0
		}
		select {
		case <-ctx.Done():
			return
		case <-u.hurry:
		case <-time.After(backoff.Delay(failures, 100*time.Millisecond, 30*time.Second)):
		}
		now := time.Now()
		u.cfg.Loop.Post(func() { u.restarts = append(u.restarts, now) })
	}
}

func (u *Unit) assumeSteady(backend *front.Backend) {
	u.cfg.Loop.Post(func() {
		u.status.Healthy, u.status.Steady, u.status.WasSteady, u.status.Backend = true, true, true, backend
	})
}

// ended reports the failure of the process to the event loop. It does nothing if u is being stopped anyway.
func (u *Unit) ended(ctx context.Context, why error) {
	if ctx.Err() != nil {
		return
	}
	u.cfg.Logger.Warn("the service failed", "version", u.Revision.Version, "why", why)
	u.cfg.Runner.Output.Note(output.Source(u.Revision.Version, u.processName()), why.Error())
	select {
	case <-u.hurry: // Discard any earlier call of Hurry, so that it does not cut the next restart backoff short.
	default:
	}
	u.cfg.Loop.Post(func() { u.status.Exits++; u.fault(why); u.status.Steady, u.status.Backend = false, nil })
}

func (u *Unit) fault(why error) {
	s := &u.status
	s.Faults++
	s.FailedHealthCommand = errors.As(why, new(probe.HealthCommandError))
	s.Healthy, s.Silent, s.Unresponsive, s.Problem, u.blamed = false, false, "", u.describe(why), nil
	if s.Blocked != "" {
		s.Problem += "; " + s.Blocked
	}
	if u.failed != nil {
		u.failed()
	}
}

// describe returns the error's text, prefixed with the name of the unit's process if the service has several.
func (u *Unit) describe(why error) string {
	if name := u.processName(); name != "" {
		return name + ": " + why.Error()
	}
	return why.Error()
}

func (u *Unit) activate(ctx context.Context) error {
	r, s := u.cfg.Runner, u.Revision.Service
	if err := r.Folder.Link(u.Revision.ID); err != nil {
		return fmt.Errorf("the symlink `current` cannot be pointed at this revision: %w", err)
	}
	if !u.cfg.Inherited.takeHealthy(u.Key()) && len(s.Activate) > 0 {
		if err := r.RunToEnd(ctx, u.Revision, Activate, s.Activate, time.Duration(s.Timeout), &u.tail); err != nil {
			return err
		}
	}
	var check probe.Probe
	if len(s.Check) > 0 {
		check = probe.Command(s.Health, func(ctx context.Context) error {
			return r.RunToEnd(ctx, u.Revision, Check, s.Check, time.Duration(cmp.Or(s.Health.Timeout, s.Health.Within)), &u.tail)
		})
	}
	return check.Monitor(ctx, s.Health, observer{u, nil})
}

// errExitZero means that a long-running process exited with status 0.
var errExitZero = errors.New("exit status 0")

// errInterrupted means that the keeper stopped a process that had not failed.
var errInterrupted = errors.New("the keeper is stopping the process")

// runProcess runs the process once, and returns when it and all its descendants have exited. It
// returns true if the process is a worker that exited normally, which is not a failure.
func (u *Unit) runProcess(ctx context.Context) (finished bool) {
	r, rev, began := u.cfg.Runner, u.Revision, time.Now()
	port, release, err := u.cfg.Inherited.reservePort(u.Key(), r.Machine)
	if err != nil {
		u.ended(ctx, err)
		return false
	}
	defer release()
	listens := rev.Kind() == model.HTTP || rev.Service.Health.HTTP != ""
	target := probe.Target{
		Address: net.JoinHostPort("127.0.0.1", strconv.Itoa(port)), Health: rev.Service.Health,
		Protocol: rev.Service.Protocol, InContainer: rev.Service.Image != "",
		Lines: probe.NewLines(rev.Service.Health, func(text string) { r.Output.Note(output.Source(rev.Version, u.processName()), text) }),
	}

	running, stop := context.WithCancel(context.Background())
	alive, died := context.WithCancelCause(ctx)
	started, gone := make(chan struct{}), make(chan struct{})
	defer func() { stop(); <-gone }()
	go func() {
		defer close(gone)
		c := Command{
			Purpose: Run, Key: u.Key(), Name: u.processName(), Argv: rev.Service.Run, Env: map[string]string{"PORT": strconv.Itoa(port)},
			Args: rev.Service.Args, ImagePort: rev.Service.Port, Limits: u.limits(), Started: func() { close(started) }, Warn: observer{u, nil}.Warn,
		}
		c.Interrupt = func(why string) { died(fmt.Errorf("%w, because %s", errInterrupted, why)) }
		if listens {
			c.Publish, c.Omit = port, target.Lines.Omit
		}
		// Only the first copy of a worker checks its connections, because the result is the same for all copies.
		if _, number, _ := strings.Cut(u.worker, "."); number == "" || number == "1" {
			c.Blocked = observer{u, nil}.Blocked
		}
		err := r.Run(running, rev, c, &u.tail)
		if err == nil {
			err = errExitZero
		}
		died(fmt.Errorf("run: %w", err))
	}()

	var backend *front.Backend
	if rev.Kind() == model.HTTP {
		backend = front.NewBackend(target.Address, target.Protocol)
		target.Busy = func() bool { return u.cfg.Proxy.Busy(backend) }
		target.Answers = backend.Answers
		if rev.Visitor != nil {
			target.Visitor = *rev.Visitor
		}
		if target.Health.Host != "" { // The probes send that name, and none of the proxy's headers.
			target.Visitor.Domain, target.Visitor.HTTPS = "", false
		}
		defer func() {
			limit, cancel := context.WithTimeout(context.Background(), time.Duration(rev.Service.Drain))
			defer cancel()
			if ctx.Err() == nil && !errors.Is(context.Cause(alive), errInterrupted) {
				cancel() // skip the drain: the process is dead or hangs, and its replacement must not wait
			}
			u.cfg.Proxy.Drain(limit, backend)
		}()
	}
	select {
	case <-started:
		// Assume that the inherited process is still healthy after the keeper's upgrade, because a busy process may be slow to answer a probe.
		if u.cfg.Inherited.takeHealthy(u.Key()) {
			u.assumeSteady(backend)
		}
		check := probe.Worker(r.Machine, target)
		if listens {
			check = probe.Port(r.Machine, target, observer{u, backend})
		}
		err = u.monitor(alive, check, observer{u, backend})
	case <-alive.Done():
	}
	if cause := context.Cause(alive); cause != nil {
		err = cause
	}
	if errors.Is(err, errExitZero) && rev.Kind() == model.Worker && time.Since(began) >= finishedAfter {
		r.Output.Note(output.Source(rev.Version, u.processName()), "run: exit status 0; the worker is started again")
		return true
	}
	u.ended(ctx, err)
	return false
}

// limits returns the resource limits that are set specifically for this unit's process. It does not apply the service-wide defaults.
func (u *Unit) limits() model.Limits {
	process, _, _ := strings.Cut(u.processName(), ".")
	return u.Revision.Service.Processes[process].Limits
}

// observer passes the results of one process's health probes to the environment's event loop.
type observer struct {
	*Unit
	backend *front.Backend
}

func (o observer) Healthy() {
	o.cfg.Loop.Post(func() { o.status.Healthy, o.status.Backend = true, o.backend })
}

func (o observer) Steady() {
	o.cfg.Loop.Post(func() { o.status.Steady, o.status.WasSteady = true, true })
}

func (o observer) Unhealthy(why error) { o.cfg.Loop.Post(func() { o.fault(why) }) }

func (o observer) Silent(silent bool) { o.cfg.Loop.Post(func() { o.status.Silent = silent }) }

func (o observer) Unresponsive(why error) {
	problem, note := "", "the process answers again"
	if why != nil {
		problem, note = o.describe(why), why.Error()
	}
	o.cfg.Runner.Output.Note(output.Source(o.Revision.Version, o.processName()), note)
	o.cfg.Loop.Post(func() { o.status.Unresponsive = problem })
}

// Blocked records and logs why the process cannot connect to an environment that it uses. An empty problem means that it can connect again.
func (o observer) Blocked(problem string, uses bool) {
	o.cfg.Loop.Post(func() {
		o.status.CutOff = uses
		if o.status.Blocked != problem {
			o.status.Blocked = problem
			o.cfg.Runner.Output.Note(output.Source(o.Revision.Version, o.processName()), cmp.Or(problem, "the used environments are reachable again"))
		}
	})
}

func (o observer) Warn(code wire.WarningCode, text string) {
	o.cfg.Loop.Post(func() {
		// Ignore duplicates, because the same warning is raised each time the process starts.
		if w := (wire.Warning{Code: code, Text: text}); !slices.ContainsFunc(o.status.Warnings, w.Repeats) {
			o.cfg.Runner.Output.Note(o.Revision.Version, "warning: "+text)
			o.status.Warnings = append(o.status.Warnings, w)
		}
	})
}
