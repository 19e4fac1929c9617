// This file starts, stops, backs up and restores single environments.

package envops

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/forgeyard/forgeyard/roles/client"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// API is the part of client.Client that Fleet uses.
type API interface {
	Environments(context.Context) (service.EnvironmentList, error)
	Environment(ctx context.Context, name string) (service.Environment, error)
	RequestRollout(ctx context.Context, key, name string, action service.Action, in service.RolloutRequest) (service.Rollout, error)
	RestoreEnvironment(ctx context.Context, key, name string, in service.RestoreRequest) (service.Rollout, error)
	Rollout(ctx context.Context, id string) (service.Rollout, error)
	SetHome(ctx context.Context, name string, in service.HomeRequest) (service.Environment, error)
	BeginEnvironmentMaintenance(ctx context.Context, name string, in service.MaintenanceRequest) (service.Environment, error)
	EndEnvironmentMaintenance(ctx context.Context, name string) (service.Environment, error)
	RunTask(ctx context.Context, key, name, task string) (service.Command, error)
	Command(ctx context.Context, name, id string) (service.Command, error)
	Commands(ctx context.Context, name, task string, page client.Page) (service.CommandList, error)
}

// Fleet changes the environments of a fleet. It is safe for concurrent use.
type Fleet struct {
	api API
	// Note prints one line at a time.
	Note Note
}

// New returns a Fleet that reports its progress to note.
func New(api API, note Note) Fleet {
	var mu sync.Mutex
	return Fleet{api: api, Note: func(format string, args ...any) {
		mu.Lock()
		defer mu.Unlock()
		note(format, args...)
	}}
}

// List returns all environments.
func (f Fleet) List(ctx context.Context) ([]service.Environment, error) {
	list, err := Ask(ctx, f.api.Environments)
	return list.Environments, err
}

// Read returns one environment.
func (f Fleet) Read(ctx context.Context, name string) (service.Environment, error) {
	return Ask(ctx, f.reader(name))
}

func (f Fleet) reader(name string) func(context.Context) (service.Environment, error) {
	return func(ctx context.Context) (service.Environment, error) { return f.api.Environment(ctx, name) }
}

// Settle waits for the rollouts that an interrupted command has left running, and returns the environments.
func (f Fleet) Settle(ctx context.Context) ([]service.Environment, error) {
	list, err := f.List(ctx)
	if err != nil {
		return nil, err
	}
	for _, e := range list {
		// Wait for a running rollout, and for a queued restore or move. Do not wait for other queued rollouts:
		// they may be blocked until this command restores the data, which it does later.
		if r := e.Latest; r != nil && (r.State == service.Running || r.State == service.Waiting && r.Action.MovesData()) {
			f.Note("%s: waiting for its %s to end", e.Name, r.Action)
			if _, err := f.AwaitRollout(ctx, r.ID); err != nil {
				return nil, err
			}
		}
	}
	return f.List(ctx)
}

// Act requests a rollout, and waits until it is live. If it ends otherwise, the error is a *NotLiveError.
func (f Fleet) Act(ctx context.Context, name string, action service.Action, in service.RolloutRequest) error {
	key := rand.Text()
	r, err := Ask(ctx, func(ctx context.Context) (service.Rollout, error) {
		return f.api.RequestRollout(ctx, key, name, action, in)
	})
	if err != nil {
		return err
	}
	return f.AwaitLive(ctx, r.ID)
}

// Stop stops an environment unless it is stopped, and waits until its processes have exited on every host.
// If someone starts it again meanwhile, the environment that Stop returns is not stopped.
func (f Fleet) Stop(ctx context.Context, name string) (service.Environment, error) {
	e, err := f.Read(ctx, name)
	if err == nil && !IsStopped(e) {
		f.Note("%s: stopping", name)
		err = f.Act(ctx, name, service.Stop, service.RolloutRequest{})
	}
	if err != nil {
		return e, err
	}
	return f.AwaitStop(ctx, name)
}

// CatchUp runs the migration of an environment's live version if restored data lacks it. It warns of data that has a later migration.
// It fails if somebody had taken the migration back, because only the user knows whether it may run again.
func (f Fleet) CatchUp(ctx context.Context, name string) error {
	e, err := f.Read(ctx, name)
	if err != nil || e.Mismatch == nil {
		return err
	}
	problem, ways := e.Mismatch.Explain(name)
	switch m := e.Mismatch; {
	case m.TakenBack:
		return errors.New(problem + "; " + strings.Join(ways, "; "))
	case m.Behind && !IsStopped(e):
		f.Note("%s: running the migration of %s, which the data of %s lacks", name, m.Version, m.Data)
		return f.Act(ctx, name, service.Deploy, service.RolloutRequest{})
	}
	Output{Note: f.Note}.WarnOfMismatch(e)
	return nil
}

// RequestRestore begins a restore. AwaitLive waits for its result.
func (f Fleet) RequestRestore(ctx context.Context, name string, in service.RestoreRequest) (service.Rollout, error) {
	key := rand.Text()
	return Ask(ctx, func(ctx context.Context) (service.Rollout, error) {
		return f.api.RestoreEnvironment(ctx, key, name, in)
	})
}

// SetHome lets a host run an environment on the volumes that it has, which may be empty, and waits until the host knows that.
func (f Fleet) SetHome(ctx context.Context, name string, in service.HomeRequest) error {
	_, err := Ask(ctx, func(ctx context.Context) (service.Environment, error) { return f.api.SetHome(ctx, name, in) })
	if err != nil {
		return err
	}
	// Until the host has learned that it may start with empty volumes, it reports the lost data as a problem.
	_, err = f.AwaitStart(ctx, name, func(e service.Environment) bool {
		h := Host(e, in.Host)
		accepted := e.Live == nil || h.Version != "" || h.Current && h.Problem == ""
		return e.Data != nil && e.Data.Home == in.Host && IsAvailable(h) && accepted
	})
	return err
}

// SetMaintenance turns an environment's maintenance page on, or off if reason is "". It waits until the hosts have applied the change.
func (f Fleet) SetMaintenance(ctx context.Context, name, reason string) error {
	return f.RequestMaintenance(ctx, name, service.MaintenanceRequest{Reason: reason})
}

// RequestMaintenance is like SetMaintenance, with all fields of the request.
func (f Fleet) RequestMaintenance(ctx context.Context, name string, in service.MaintenanceRequest) error {
	_, err := Ask(ctx, func(ctx context.Context) (service.Environment, error) {
		if in.Reason == "" {
			return f.api.EndEnvironmentMaintenance(ctx, name)
		}
		return f.api.BeginEnvironmentMaintenance(ctx, name, in)
	})
	if err != nil {
		return err
	}
	e, err := f.AwaitRules(ctx, name)
	if err == nil && in.Reason != "" && !ShowsMaintenancePage(e) {
		return errors.New("somebody has ended its maintenance meanwhile")
	}
	return err
}

// RunTask runs a task, and returns it once it has finished, whether it has succeeded or not.
func (f Fleet) RunTask(ctx context.Context, name, task string) (service.Command, error) {
	key := rand.Text()
	c, err := Ask(ctx, func(ctx context.Context) (service.Command, error) { return f.api.RunTask(ctx, key, name, task) })
	if err != nil {
		return c, err
	}
	return f.AwaitCommand(ctx, name, c.ID)
}

// BackUp takes a new backup of an environment, after waiting for any backup that is already running.
func (f Fleet) BackUp(ctx context.Context, name string) error {
	if err := f.AwaitCommands(ctx, name); err != nil {
		return err
	}
	ended, err := f.RunTask(ctx, name, service.BackupTask)
	for _, warning := range ended.Warnings() {
		f.Note("warning: %s: %s", name, warning)
	}
	if err == nil && ended.State != service.CommandSucceeded {
		return fmt.Errorf("its backup has failed: %s", ended.Reason)
	}
	return err
}

// WithWarning appends a host's warning, if any, to the failure. On a new server the warning often shows the cause, a missing firewall rule.
func (f Fleet) WithWarning(ctx context.Context, name string, failure error) error {
	asking, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	e, _ := f.api.Environment(asking, name) // The error is ignored, because the original failure is reported with or without the warning.
	if i := slices.IndexFunc(e.Hosts, func(h service.HostStatus) bool { return h.Warning != "" }); i >= 0 {
		return fmt.Errorf("%s; %s", Explain(failure), e.Hosts[i].Warning)
	}
	return failure
}
