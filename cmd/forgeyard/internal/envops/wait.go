// This file waits for rollouts and commands, and until hosts have confirmed a change.

package envops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/client"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

const (
	// StartLimit is how long a host may take to download and start a service.
	StartLimit = 20 * time.Minute
	// troubleLimit is how long a host may be absent, or report a problem, before a wait for it fails.
	troubleLimit = time.Minute
	// rulesLimit is how long a host may take to show or remove the maintenance page.
	rulesLimit = 2 * time.Minute
)

// AwaitHosts polls an environment until the function reached returns true. It fails if a host stays absent or reports a problem
// for a minute. It also fails after the time limit, unless that is 0.
func (f Fleet) AwaitHosts(ctx context.Context, name string, limit time.Duration, reached func(service.Environment) bool) (service.Environment, error) {
	began, lastSound := time.Now(), time.Now()
	return Await(ctx, f.Note, f.reader(name), func(e service.Environment) (bool, string, error) {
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

// AllHosts reports whether every host is present and passes the test.
func AllHosts(e service.Environment, test func(service.HostStatus) bool) bool {
	return !slices.ContainsFunc(e.Hosts, func(h service.HostStatus) bool { return !h.Present || !test(h) })
}

// IsHealthy reports whether all hosts serve an environment.
func IsHealthy(e service.Environment) bool {
	return e.HealthState() == service.Healthy && len(e.Hosts) > 0
}

// IsServed reports whether at least one present host serves an environment.
func IsServed(e service.Environment) bool {
	serves := func(h service.HostStatus) bool { return h.Present && h.Healthy && (h.Current || h.Holds) }
	return IsHealthy(e) || e.HealthState() == service.Degraded && slices.ContainsFunc(e.Hosts, serves)
}

// IsStopped reports whether an environment's last rollout was a stop.
func IsStopped(e service.Environment) bool { return e.Live != nil && e.Live.Action == service.Stop }

// BlockedUse returns a host's warning that an environment cannot connect to one that it uses. The warning names the firewall's rule.
func BlockedUse(e service.Environment) (warning string, blocked bool) {
	if i := slices.IndexFunc(e.Warnings, func(w service.HostWarning) bool { return w.Uses }); i >= 0 {
		return e.Warnings[i].Text, true
	}
	for _, h := range e.Hosts { // Daemons and keepers of 0.10.0 report only this text.
		if strings.Contains(h.Warning, "a firewall may be in the way: uses.") {
			return h.Warning, true
		}
	}
	return "", false
}

// NotLiveError reports a rollout that has finished without going live.
type NotLiveError struct{ Rollout service.Rollout }

func (e *NotLiveError) Error() string {
	return fmt.Sprintf("the %s rollout did not go live; its final state is %s: %s", e.Rollout.Action, e.Rollout.State, e.Rollout.Reason)
}

// AwaitLive waits until a rollout is live. If it ends otherwise, the error is a *NotLiveError.
func (f Fleet) AwaitLive(ctx context.Context, rollout string) error {
	r, err := f.AwaitRollout(ctx, rollout)
	if err == nil && r.State != service.Live {
		return &NotLiveError{r}
	}
	return err
}

// AwaitRollout returns a rollout once its state is final.
func (f Fleet) AwaitRollout(ctx context.Context, id string) (service.Rollout, error) {
	read := func(ctx context.Context) (service.Rollout, error) { return f.api.Rollout(ctx, id) }
	return Await(ctx, f.Note, read, func(r service.Rollout) (bool, string, error) {
		if r.State == service.Waiting && r.Reason != "" {
			return false, r.Environment + ": " + r.Reason, nil
		}
		return r.State.Final(), "", nil
	})
}

// AwaitCommand returns a task or a command of env exec once its state is final.
func (f Fleet) AwaitCommand(ctx context.Context, name, id string) (service.Command, error) {
	read := func(ctx context.Context) (service.Command, error) { return f.api.Command(ctx, name, id) }
	return Await(ctx, f.Note, read, func(c service.Command) (bool, string, error) { return c.State.Final(), "", nil })
}

// AwaitCommands waits until no task, backup or command of env exec runs in an environment.
func (f Fleet) AwaitCommands(ctx context.Context, name string) error {
	read := func(ctx context.Context) (service.CommandList, error) {
		return f.api.Commands(ctx, name, "", client.Page{Limit: 500})
	}
	_, err := Await(ctx, f.Note, read, func(l service.CommandList) (bool, string, error) {
		i := slices.IndexFunc(l.Commands, func(c service.Command) bool { return !c.State.Final() })
		if i < 0 {
			return true, "", nil
		}
		id := cmp.Or(l.Commands[i].Task, l.Commands[i].ID)
		return false, fmt.Sprintf("%s: waiting for the command %s to end; to stop it: forgeyard env tasks %[1]s --cancel %[2]s", name, id), nil
	})
	return err
}
