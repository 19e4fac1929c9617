// This file starts environments again, after a restore or after a planned move was cancelled.

package installer

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/plan"
	"github.com/forgeyard/forgeyard/fsm"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// settle waits for the rollouts that an interrupted command has left running, and returns the environments.
func (s environments) settle(ctx context.Context) ([]service.Environment, error) {
	list, err := s.list(ctx)
	if err != nil {
		return nil, err
	}
	for _, e := range list {
		// Wait for a running rollout, and for a queued restore or move. Do not wait for other queued rollouts:
		// they may be blocked until this command restores the data, which it does later.
		if r := e.Latest; r != nil && (r.State == service.Running || r.State == service.Waiting && r.Action.MovesData()) {
			s.note("%s: waiting for its %s to end", e.Name, r.Action)
			if _, err := s.awaitRollout(ctx, r.ID); err != nil {
				return nil, err
			}
		}
	}
	return s.list(ctx)
}

// revive brings environments back into service, each as its plan.Revival describes. It calls done with
// the name of each environment that is serving again. Those calls are never concurrent.
func (s environments) revive(ctx context.Context, revivals []plan.Revival, done func(name string) error) error {
	var turns []plan.Turn
	for _, r := range revivals {
		turns = append(turns, r.Turn)
	}
	var mu sync.Mutex
	begun := s.beginRestores(ctx, revivals)
	return inTurns(ctx, turns, func(i int) error {
		r := revivals[i]
		if err := s.reviveOne(ctx, r, begun[r.Environment]); err != nil {
			return s.withWarning(ctx, r.Environment, err)
		}
		s.note("%s: healthy", r.Environment)
		mu.Lock()
		defer mu.Unlock()
		return done(r.Environment)
	})
}

// beginRestores starts the restores of several environments in parallel, and returns their IDs by environment. An application
// can then download its files while its database is still loading. An environment is included only if all its dependencies are
// too. Before feature version 10 it starts none, because the coordinator would not make the application wait for its database.
func (s environments) beginRestores(ctx context.Context, revivals []plan.Revival) map[string]string {
	begun := map[string]string{}
	if versions, err := persist(ctx, s.api.Versions); err != nil || versions.Active < fsm.Feature10 {
		return begun
	}
	for _, r := range revivals {
		waits := slices.ContainsFunc(r.After, func(used string) bool { return begun[used] == "" })
		if waits || r.Obstacle != "" || !slices.Contains(r.Actions, plan.RestoreVolumes) {
			continue
		}
		// Ignore an error, because this is only an early start. The restore is requested again when this environment's turn comes.
		if rollout, err := s.requestRestore(ctx, r); err == nil {
			begun[r.Environment] = rollout.ID
		}
	}
	return begun
}

func (s environments) requestRestore(ctx context.Context, r plan.Revival) (service.Rollout, error) {
	s.note("%s: restoring its newest backup", r.Environment)
	key := rand.Text()
	return persist(ctx, func(ctx context.Context) (service.Rollout, error) {
		return s.api.RestoreEnvironment(ctx, key, r.Environment, service.RestoreRequest{To: r.Host, OldHomeIsOff: r.NewHome})
	})
}

// reviveOne runs the actions in r to bring one environment back up. If a restore of its data has
// already been requested, `restore` is the id of that request.
func (s environments) reviveOne(ctx context.Context, r plan.Revival, restore string) error {
	if r.Obstacle != "" {
		return errors.New(r.Obstacle)
	}
	for _, action := range r.Actions {
		if err := s.take(ctx, r, action, restore); err != nil {
			return err
		}
	}
	// End maintenance as soon as one host serves the environment, but report success only when all hosts do.
	if _, err := s.awaitHosts(ctx, r.Environment, startLimit, isServed); err != nil {
		return err
	}
	if slices.Contains(r.Actions, plan.Open) {
		if err := s.setMaintenance(ctx, r.Environment, ""); err != nil {
			return err
		}
	}
	_, err := s.awaitHosts(ctx, r.Environment, startLimit, isHealthy)
	return err
}

// take performs one action on an environment. It does not handle plan.Open, which must wait until the service is healthy.
func (s environments) take(ctx context.Context, r plan.Revival, action plan.RevivalAction, restore string) (err error) {
	name := r.Environment
	switch action {
	case plan.RestoreVolumes:
		rollout := service.Rollout{ID: restore}
		if restore == "" {
			rollout, err = s.requestRestore(ctx, r)
		}
		if err == nil {
			err = s.awaitLive(ctx, rollout.ID)
		}
	case plan.EmptyVolumes:
		s.note("%s: taking empty volumes", name)
		err = s.takeEmptyVolumes(ctx, r)
	case plan.Start:
		s.note("%s: starting", name)
		err = s.act(ctx, name, service.Rollback)
	case plan.Migrate:
		s.note("%s: deploying its version again, because its database is empty", name)
		err = s.act(ctx, name, service.Deploy)
	case plan.Retry:
		var e service.Environment
		// Restart an unhealthy service now, because its host might wait minutes before it tries again.
		if e, err = persist(ctx, s.reader(name)); err == nil && !isServed(e) {
			s.note("%s: restarting", name)
			err = s.act(ctx, name, service.Restart)
		}
	}
	return err
}

func (s environments) takeEmptyVolumes(ctx context.Context, r plan.Revival) error {
	_, err := persist(ctx, func(ctx context.Context) (service.Environment, error) {
		return s.api.SetHome(ctx, r.Environment, service.HomeRequest{Host: r.Host, OldHomeIsOff: r.NewHome})
	})
	if err != nil {
		return err
	}
	// Wait until the host has learned that it may start with empty volumes. Until then it reports the lost data as a problem.
	_, err = s.awaitHosts(ctx, r.Environment, startLimit, func(e service.Environment) bool {
		accepted := func(h service.HostStatus) bool {
			return h.Name == r.Host && h.Present && (h.Version != "" || h.Current && h.Problem == "")
		}
		return e.Data != nil && e.Data.Home == r.Host && slices.ContainsFunc(e.Hosts, accepted)
	})
	return err
}

// withWarning appends a host's warning, if any, to the failure. On a new server the warning often shows the cause, a missing firewall rule.
func (s environments) withWarning(ctx context.Context, name string, failure error) error {
	asking, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	e, _ := s.api.Environment(asking, name) // The error is ignored, because the original failure is reported with or without the warning.
	if i := slices.IndexFunc(e.Hosts, func(h service.HostStatus) bool { return h.Warning != "" }); i >= 0 {
		return fmt.Errorf("%s; %s", explain(failure), e.Hosts[i].Warning)
	}
	return failure
}
