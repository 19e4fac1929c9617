// This file waits for rollouts and commands, and until hosts have confirmed a change.

package envops

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/client"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

const (
	// StartLimit is how long a host may take to download and start a service.
	StartLimit = 20 * time.Minute
	// troubleLimit is how long a host may be absent, or report a problem, before a wait for it fails.
	troubleLimit = time.Minute
	// crashLimit is how many restarts make a wait fail that has lasted for troubleLimit. A process that crashes again
	// and again looks sound for a moment after each start.
	crashLimit = 5
	// RulesLimit is how long an available host may take to confirm a change that needs no rollout, such as a
	// maintenance, an access rule or a certificate.
	RulesLimit = 2 * time.Minute
	// noLimit is the limit of the wait for a stop. The hosts bound that wait themselves, because they kill each process
	// after its drain period.
	noLimit time.Duration = 0
)

// UnconfirmedError reports that the hosts of an environment have not confirmed a change.
type UnconfirmedError struct{ Reason string }

func (e *UnconfirmedError) Error() string { return e.Reason }

// Condition is a predicate of an environment, such as IsServed.
type Condition func(service.Environment) bool

// AwaitStart waits until an environment that is starting meets a condition: IsServed, IsServedByAll or IsHealthy.
func (f Fleet) AwaitStart(ctx context.Context, name string, reached Condition) (service.Environment, error) {
	return f.awaitHosts(ctx, name, StartLimit, reached)
}

// AwaitStop waits until an environment has stopped. If someone starts it again meanwhile, it returns at once.
func (f Fleet) AwaitStop(ctx context.Context, name string) (service.Environment, error) {
	return f.awaitHosts(ctx, name, noLimit, func(e service.Environment) bool { return HasStopped(e) || !IsStopped(e) })
}

// AwaitRules waits until the hosts enforce an environment's access rule and its state of maintenance.
func (f Fleet) AwaitRules(ctx context.Context, name string) (service.Environment, error) {
	return f.awaitHosts(ctx, name, RulesLimit, EnforcesRules)
}

// awaitHosts polls an environment until it meets a condition. It fails with an *UnconfirmedError after the time limit,
// or if a host stays unavailable or reports a problem for troubleLimit.
func (f Fleet) awaitHosts(
	ctx context.Context, name string, limit time.Duration, reached Condition,
) (service.Environment, error) {
	began, lastSound := time.Now(), time.Now()
	fewestRestarts := math.MaxInt
	return Await(ctx, f.Note, f.reader(name), func(e service.Environment) (bool, string, error) {
		trouble := troubleOf(e)
		fewestRestarts = min(fewestRestarts, RestartsOf(e))
		keepsCrashing := RestartsOf(e)-fewestRestarts >= crashLimit && time.Since(began) > troubleLimit
		switch {
		case reached(e):
			return true, "", nil
		case limit != noLimit && time.Since(began) > limit:
			late := fmt.Sprintf("its hosts have not confirmed the change within %s", limit)
			return false, "", &UnconfirmedError{cmp.Or(trouble, late)}
		case trouble == "":
			lastSound = time.Now()
		case time.Since(lastSound) > troubleLimit, keepsCrashing:
			return false, "", &UnconfirmedError{trouble}
		}
		if i := slices.IndexFunc(e.Hosts, func(h service.HostStatus) bool { return h.Remains != "" }); i >= 0 && time.Since(began) > 3*time.Second {
			return false, name + ": waiting for the exit of " + e.Hosts[i].Remains, nil
		}
		return false, "", nil
	})
}

// RestartsOf counts the recent restarts of an environment's processes on all hosts.
func RestartsOf(e service.Environment) (n int) {
	for _, h := range e.Hosts {
		n += h.Restarts
	}
	return n
}

func troubleOf(e service.Environment) string {
	if len(e.Hosts) == 0 {
		return "no host has its labels"
	}
	for _, h := range e.Hosts {
		switch {
		case h.Unknown:
			return DescribeUnknown(h.Name)
		case !h.Present:
			return h.Name + " is absent"
		case h.Stopping:
			return h.Name + " is shutting down"
		case h.Problem != "" && h.Remains == "":
			return h.Name + ": " + h.Problem
		}
	}
	return ""
}

// BlockedUse returns a host's warning that an environment cannot connect to one that it uses. The warning names the firewall's rule.
func BlockedUse(e service.Environment) (warning string, blocked bool) {
	if i := slices.IndexFunc(e.Warnings, func(w service.HostWarning) bool { return w.Uses }); i >= 0 {
		return e.Warnings[i].Text, true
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
		// The error of a rollout that reverts gives its reason.
		if !r.State.Final() && r.Phase != service.Revert && r.Reason != "" {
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
