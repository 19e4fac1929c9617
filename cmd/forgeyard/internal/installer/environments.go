// This file starts, stops and backs up individual environments when a fleet is restored or moved to another server, and waits until their hosts confirm each
// change.

package installer

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/plan"
	"github.com/forgeyard/forgeyard/roles/client"
	service "github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

const (
	// outageLimit is how long the daemons may fail to answer. It outlasts a failover.
	outageLimit = time.Minute
	// troubleLimit is how long a host may be absent, or report a problem, before a wait for it fails.
	troubleLimit = time.Minute
	// startLimit is how long a host may take to download and start a service.
	startLimit = 20 * time.Minute
)

// environments changes the environments of a fleet through the API. It is safe for concurrent use.
type environments struct {
	api  API
	note func(format string, args ...any)
}

// withEnvironments connects to the daemons, and passes the connection to the function use.
func (in Installer) withEnvironments(use func(environments) error) error {
	api, err := in.Dial(in.Folder, in.Folder.Hosts)
	if err != nil {
		return err
	}
	defer api.Close()
	var mu sync.Mutex
	return use(environments{api: api, note: func(format string, args ...any) {
		mu.Lock()
		defer mu.Unlock()
		in.Note(format, args...)
	}})
}

// persist repeats a request while the daemons do not answer it.
func persist[T any](ctx context.Context, request func(context.Context) (T, error)) (answer T, err error) {
	err = poll(ctx, outageLimit, func() (final bool, err error) {
		asking, cancel := context.WithTimeout(ctx, callTimeout)
		defer cancel()
		answer, err = request(asking)
		refusal, answered := errors.AsType[*client.Error](err)
		return answered && refusal.Status/100 == 4, err
	})
	return answer, err
}

// await polls the callback until it returns true or an error. It prints the callback's status text whenever that changes.
func await[T any](ctx context.Context, note func(string, ...any), read func(context.Context) (T, error), done func(T) (bool, string, error)) (T, error) {
	for began, shown := time.Now(), ""; ; {
		value, err := persist(ctx, read)
		if err != nil {
			return value, err
		}
		finished, status, err := done(value)
		if finished || err != nil {
			return value, err
		}
		if status != "" && status != shown {
			note("%s", status)
			shown = status
		}
		if err := backoff.Sleep(ctx, min(50*time.Millisecond+time.Since(began)/50, time.Second)); err != nil {
			return value, err
		}
	}
}

func (s environments) list(ctx context.Context) ([]service.Environment, error) {
	list, err := persist(ctx, s.api.Environments)
	return list.Environments, err
}

func (s environments) reader(name string) func(context.Context) (service.Environment, error) {
	return func(ctx context.Context) (service.Environment, error) { return s.api.Environment(ctx, name) }
}

// awaitHosts polls an environment until the function reached returns true. It fails if a host stays absent or reports a problem
// for a minute. It also fails after the time limit, unless that is 0.
func (s environments) awaitHosts(ctx context.Context, name string, limit time.Duration, reached func(service.Environment) bool) (service.Environment, error) {
	began, lastSound := time.Now(), time.Now()
	return await(ctx, s.note, s.reader(name), func(e service.Environment) (bool, string, error) {
		trouble := troubleOf(e)
		switch {
		case reached(e):
			return true, "", nil
		case limit > 0 && time.Since(began) > limit:
			return false, "", errors.New(cmp.Or(trouble, fmt.Sprintf("its hosts have not confirmed the change within %s", limit)))
		case trouble == "":
			lastSound = time.Now()
		case time.Since(lastSound) > troubleLimit:
			return false, "", errors.New(trouble)
		}
		if i := slices.IndexFunc(e.Hosts, func(h service.HostStatus) bool { return h.Remains != "" }); i >= 0 && time.Since(began) > 3*time.Second {
			return false, name + ": waiting for the exit of " + e.Hosts[i].Remains, nil
		}
		return false, "", nil
	})
}

func troubleOf(e service.Environment) string {
	if len(e.Hosts) == 0 {
		return "no host has its labels"
	}
	for _, h := range e.Hosts {
		switch {
		case !h.Present:
			return h.Name + " is absent"
		case h.Problem != "" && h.Remains == "":
			return h.Name + ": " + h.Problem
		}
	}
	return ""
}

func allHosts(e service.Environment, test func(service.HostStatus) bool) bool {
	return !slices.ContainsFunc(e.Hosts, func(h service.HostStatus) bool { return !h.Present || !test(h) })
}

func isHealthy(e service.Environment) bool {
	return e.HealthState() == service.Healthy && len(e.Hosts) > 0
}

// isServed reports whether at least one present host serves an environment.
func isServed(e service.Environment) bool {
	serves := func(h service.HostStatus) bool { return h.Present && h.Healthy && (h.Current || h.Holds) }
	return isHealthy(e) || e.HealthState() == service.Degraded && slices.ContainsFunc(e.Hosts, serves)
}

// act requests a rollout, and waits until it is live.
func (s environments) act(ctx context.Context, name string, action service.Action) error {
	key := rand.Text()
	r, err := persist(ctx, func(ctx context.Context) (service.Rollout, error) {
		return s.api.RequestRollout(ctx, key, name, action, service.RolloutRequest{})
	})
	if err != nil {
		return err
	}
	return s.awaitLive(ctx, r.ID)
}

func (s environments) awaitLive(ctx context.Context, rollout string) error {
	r, err := s.awaitRollout(ctx, rollout)
	if err == nil && r.State != service.Live {
		return fmt.Errorf("the %s rollout did not go live; its final state is %s: %s", r.Action, r.State, r.Reason)
	}
	return err
}

func (s environments) awaitRollout(ctx context.Context, id string) (service.Rollout, error) {
	read := func(ctx context.Context) (service.Rollout, error) { return s.api.Rollout(ctx, id) }
	return await(ctx, s.note, read, func(r service.Rollout) (bool, string, error) {
		if r.State == service.Waiting && r.Reason != "" {
			return false, r.Environment + ": " + r.Reason, nil
		}
		return r.State.Final(), "", nil
	})
}

// setMaintenance turns an environment's maintenance page on, or off if reason is "". It waits until the hosts have applied the change.
func (s environments) setMaintenance(ctx context.Context, name, reason string) error {
	_, err := persist(ctx, func(ctx context.Context) (service.Environment, error) {
		if reason == "" {
			return s.api.EndEnvironmentMaintenance(ctx, name)
		}
		return s.api.BeginEnvironmentMaintenance(ctx, name, service.MaintenanceRequest{Reason: reason})
	})
	if err == nil {
		_, err = s.awaitHosts(ctx, name, readyWithin, func(e service.Environment) bool { return len(e.AwaitingRules) == 0 })
	}
	return err
}

// awaitCommands waits until no task, backup or command of env exec runs in an environment.
func (s environments) awaitCommands(ctx context.Context, name string) error {
	read := func(ctx context.Context) (service.CommandList, error) {
		return s.api.Commands(ctx, name, "", client.Page{Limit: 500})
	}
	_, err := await(ctx, s.note, read, func(l service.CommandList) (bool, string, error) {
		i := slices.IndexFunc(l.Commands, func(c service.Command) bool { return !c.State.Final() })
		if i < 0 {
			return true, "", nil
		}
		id := cmp.Or(l.Commands[i].Task, l.Commands[i].ID)
		return false, fmt.Sprintf("%s: waiting for the command %s to end; to stop it: forgeyard env tasks %[1]s --cancel %[2]s", name, id), nil
	})
	return err
}

// backUp takes a new backup of an environment, after waiting for any backup that is already running.
func (s environments) backUp(ctx context.Context, name string) error {
	if err := s.awaitCommands(ctx, name); err != nil {
		return err
	}
	key := rand.Text()
	c, err := persist(ctx, func(ctx context.Context) (service.Command, error) {
		return s.api.RunTask(ctx, key, name, service.BackupTask)
	})
	if err != nil {
		return err
	}
	read := func(ctx context.Context) (service.Command, error) { return s.api.Command(ctx, name, c.ID) }
	ended, err := await(ctx, s.note, read, func(c service.Command) (bool, string, error) { return c.State.Final(), "", nil })
	for line := range strings.Lines(ended.Log) { // Look through the backup's log, because one of its lines may say that the service had to be killed.
		if warning, found := strings.CutPrefix(strings.TrimSpace(line), "== warning: "); found {
			s.note("warning: %s: %s", name, warning)
		}
	}
	if err == nil && ended.State != service.CommandSucceeded {
		return fmt.Errorf("its backup has failed: %s", ended.Reason)
	}
	return err
}

// parallelTurns limits how many environments a command changes at a time.
const parallelTurns = 4

// inTurns calls do(i) for each environment in `turns`, in dependency order. A call starts once the calls for that environment's
// dependencies have succeeded, so a failure blocks only dependent environments. The returned error describes all failures.
func inTurns(ctx context.Context, turns []plan.Turn, do func(i int) error) error {
	errs, ended, slots := make([]error, len(turns)), make([]chan struct{}, len(turns)), make(chan struct{}, parallelTurns)
	var running sync.WaitGroup
	for i, turn := range turns {
		ended[i] = make(chan struct{})
		running.Go(func() {
			defer close(ended[i])
			for j, earlier := range turns[:i] {
				if !slices.Contains(turn.After, earlier.Environment) {
					continue
				}
				if <-ended[j]; errs[j] != nil {
					errs[i] = errors.New("skipped, because it depends on " + earlier.Environment)
					return
				}
			}
			slots <- struct{}{}
			defer func() { <-slots }()
			errs[i] = do(i)
		})
	}
	running.Wait()
	var failures []string
	for i, err := range errs {
		if err != nil {
			failures = append(failures, turns[i].Environment+": "+explain(err))
		}
	}
	if ctx.Err() != nil || failures == nil {
		return ctx.Err()
	}
	return errors.New(strings.Join(failures, "; "))
}

// explain returns err's message. For an API error it appends the daemon's hint, which err.Error leaves out.
func explain(err error) string {
	if refusal, ok := errors.AsType[*client.Error](err); ok && refusal.Problem.Hint != "" {
		return fmt.Sprintf("%s (%s)", refusal.Problem.Message, refusal.Problem.Hint)
	}
	return err.Error()
}

// independent returns one plan.Turn per environment. They have no dependencies, so all of them may run concurrently.
func independent(names []string) (turns []plan.Turn) {
	for _, name := range names {
		turns = append(turns, plan.Turn{Environment: name})
	}
	return turns
}
