// A unit keeps one instance running: it starts it, probes it, restarts it with backoff, and stops it.

package keeper

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/output"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

type unit struct {
	wire.Instance
	e      *environment
	retire func()
	hurry  chan struct{} // cuts a backoff short
	tail   output.Tail
	worker string // its name in the crew; "" for an instance's own unit

	// The loop owns these. The unit's goroutine changes them through post.
	healthy   bool
	steady    bool           // the present process has been healthy for `steady`
	wasSteady bool           // some process has
	backend   *proxy.Backend // from an HTTP process's first health to its end
	faults    int            // failed starts, exits and losses of health
	problem   string         // the last fault
	portError string
	warning   string // about its probe
	silent    bool   // it has open requests, and its probes time out
	restarts  []time.Time
	blamed    *unit // the worker that had the last fault
}

func (u *unit) isHealthy() bool { return u.healthy && u.portError == "" }
func (u *unit) isSteady() bool  { return u.steady && u.isHealthy() }

// restartWindow is how long a restart is counted in reports.
const restartWindow = 10 * time.Minute

func (u *unit) recentRestarts() int {
	u.restarts = slices.DeleteFunc(u.restarts, func(t time.Time) bool { return u.e.due(t.Add(restartWindow)) })
	return len(u.restarts)
}

func (u *unit) describeProblem() string {
	if u.isHealthy() || u.portError == "" && u.problem == "" {
		return ""
	}
	return u.Revision.Version + ": " + cmp.Or(u.portError, u.problem)
}

func (e *environment) startUnit(i wire.Instance) *unit {
	// Not e.ctx: when the keeper stops, the loop first takes the traffic away.
	ctx, cancel := context.WithCancel(context.Background())
	u := &unit{Instance: i, e: e, retire: cancel, hurry: make(chan struct{}, 1)}
	e.work.Go(func() {
		u.keep(ctx)
		e.post(func() {
			if e.retiring--; stopsFirst(&i) {
				e.retiringAlone--
			}
		})
	})
	return u
}

// stableAfter is how long a process must have run for the backoff to begin anew.
const stableAfter = time.Minute

func (u *unit) keep(ctx context.Context) {
	if u.idle() {
		u.e.post(func() { u.healthy, u.steady, u.wasSteady = true, true, true })
		<-ctx.Done()
	}
	for failures := 0; ctx.Err() == nil; failures++ {
		began := time.Now()
		if u.Revision.Kind() == model.Files {
			u.ended(ctx, u.activate(ctx))
		} else {
			u.runProcess(ctx)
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
		u.e.post(func() { u.restarts = append(u.restarts, now) })
	}
}

// ended tells the loop that the process is of no more use, unless the unit is retired anyway.
func (u *unit) ended(ctx context.Context, why error) {
	if ctx.Err() != nil {
		return
	}
	u.e.log.Warn("the service failed", "version", u.Revision.Version, "why", why)
	u.e.output.Note(source(u.Revision, u.processName()), why.Error())
	select {
	case <-u.hurry: // meant for an earlier backoff
	default:
	}
	u.e.post(func() { u.fault(why); u.steady, u.backend = false, nil })
}

func (u *unit) fault(why error) {
	u.faults++
	u.healthy, u.silent, u.problem, u.blamed = false, false, why.Error(), nil
	if name := u.processName(); name != "" {
		u.problem = name + ": " + u.problem
	}
	u.passOnFault()
}

func (u *unit) activate(ctx context.Context) error {
	e, s := u.e, u.Revision.Service
	if err := e.folder.link(u.Revision.ID); err != nil {
		return fmt.Errorf("the link `current` cannot be moved: %w", err)
	}
	if !e.wasHealthy(u.key()) && len(s.Activate) > 0 {
		if err := e.runOnce(ctx, u.Revision, Activate, s.Activate, time.Duration(s.Timeout), &u.tail); err != nil {
			return err
		}
	}
	var check probe
	if len(s.Check) > 0 {
		check = probe{least: 200 * time.Millisecond, every: cmp.Or(time.Duration(s.Health.Interval), checkInterval), run: func(ctx context.Context) error {
			return e.runOnce(ctx, u.Revision, Check, s.Check, time.Duration(cmp.Or(s.Health.Timeout, s.Health.Within)), &u.tail)
		}}
	}
	return u.monitor(ctx, check, nil)
}

// runProcess returns when the process and all its descendants have ended.
func (u *unit) runProcess(ctx context.Context) {
	e, rev := u.e, u.Revision
	port, release, err := u.reservePort()
	if err != nil {
		u.ended(ctx, err)
		return
	}
	defer release()
	address := net.JoinHostPort("127.0.0.1", strconv.Itoa(port))

	running, stop := context.WithCancel(context.Background())
	alive, died := context.WithCancelCause(ctx)
	started, gone := make(chan struct{}), make(chan struct{})
	defer func() { stop(); <-gone }()
	go func() {
		defer close(gone)
		c := Command{Purpose: Run, Key: u.key(), Argv: rev.Service.Run, Env: map[string]string{"PORT": strconv.Itoa(port)}, Started: func() { close(started) }}
		if c.Name, c.ImagePort = u.processName(), rev.Service.Port; rev.Kind() == model.HTTP || rev.Service.Health.HTTP != "" {
			c.Publish = port
		}
		died(fmt.Errorf("run: %w", cmp.Or(e.runCommand(running, rev, c, &u.tail), errors.New("exit status 0"))))
	}()

	var backend *proxy.Backend
	if rev.Kind() == model.HTTP {
		backend = proxy.NewBackend(address, e.Machine.Transport())
		defer func() {
			limit, cancel := context.WithTimeout(context.Background(), time.Duration(rev.Service.Drain))
			defer cancel()
			if ctx.Err() == nil {
				cancel() // it is dead or hangs, and its successor must not wait
			}
			backend.Drain(limit)
		}()
	}
	select {
	case <-started:
		if e.wasHealthy(u.key()) { // a busy process may be slow to answer a probe
			e.post(func() { u.healthy, u.steady, u.wasSteady, u.backend = true, true, true, backend })
		}
		err = u.monitor(alive, u.portProbe(address, backend), backend)
	case <-alive.Done():
	}
	u.ended(ctx, cmp.Or(context.Cause(alive), err))
}
