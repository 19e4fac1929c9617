// Package revive starts environments again, after a restore or after a planned move was cancelled.
package revive

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/fsm"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// Run brings environments back into service, each as its Revival describes. It calls done with
// the name of each environment that is serving again. Those calls are never concurrent.
func Run(ctx context.Context, s installer.Session, revivals []Revival, done func(name string) error) error {
	var turns []envops.Turn
	for _, r := range revivals {
		turns = append(turns, r.Turn)
	}
	var mu sync.Mutex
	begun := beginRestores(ctx, s, revivals)
	return envops.InTurns(ctx, turns, func(i int) error {
		r := revivals[i]
		if err := reviveOne(ctx, s, r, begun[r.Environment]); err != nil {
			return s.WithWarning(ctx, r.Environment, err)
		}
		s.Note("%s: started", r.Environment)
		mu.Lock()
		defer mu.Unlock()
		return done(r.Environment)
	})
}

// beginRestores starts the restores of several environments in parallel, and returns their IDs by environment. An
// application can then download its files while its database is still loading. An environment is included only if all
// its dependencies are too.
func beginRestores(ctx context.Context, s installer.Session, revivals []Revival) map[string]string {
	begun := map[string]string{}
	for _, r := range revivals {
		waits := slices.ContainsFunc(r.After, func(used string) bool { return begun[used] == "" })
		if waits || r.Obstacle != "" || !slices.Contains(r.Actions, RestoreVolumes) {
			continue
		}
		// Ignore an error, because this is only an early start. The restore is requested again when this environment's turn comes.
		if rollout, err := requestRestore(ctx, s, r, ""); err == nil {
			begun[r.Environment] = rollout.ID
		}
	}
	return begun
}

// requestRestore begins a restore that starts the given version, or else the live one.
func requestRestore(ctx context.Context, s installer.Session, r Revival, version string) (service.Rollout, error) {
	s.Note("%s: restoring its newest backup", r.Environment)
	return s.RequestRestore(ctx, r.Environment, service.RestoreRequest{Snapshot: r.Snapshot, To: r.Host, OldHomeIsOff: r.NewHome, Version: version})
}

// restoreThroughOlderVersion restores an application whose live version cannot start, because its database lacks the migration.
// A migration needs the application's volumes, so the version that fits the database gets them first.
func restoreThroughOlderVersion(ctx context.Context, s installer.Session, r Revival, failure error) error {
	e, err := s.Read(ctx, r.Environment)
	m := e.Mismatch
	if err == nil && hasNewerData(e) {
		problem, _ := m.Explain(r.Environment)
		return fmt.Errorf("%w; %s; create the release %s again, and run: %s --version %[3]s",
			failure, problem, m.Migration, r.command(RestoreVolumes))
	}
	if err != nil || m == nil || !m.Behind || m.Fits == "" {
		return failure
	}
	s.Note("%s: %s does not start on the data of %s, so %s starts instead", r.Environment, m.Version, m.Data, m.Fits)
	if !m.TakenBack {
		s.Note("%s: %s follows with its migration; if this command is interrupted, run: forgeyard env deploy %[1]s %[2]s --wait", r.Environment, m.Version)
	}
	rollout, err := requestRestore(ctx, s, r, m.Fits)
	if err == nil {
		err = s.AwaitLive(ctx, rollout.ID)
	}
	if err != nil || m.TakenBack {
		return err
	}
	return s.Act(ctx, r.Environment, service.Deploy, service.RolloutRequest{Version: m.Version})
}

// reviveOne runs the actions in r to bring one environment back up. If a restore of its data has
// already been requested, `restore` is the id of that request.
func reviveOne(ctx context.Context, s installer.Session, r Revival, restore string) error {
	if r.Obstacle != "" {
		return errors.New(r.Obstacle)
	}
	restoresVolumes := slices.Contains(r.Actions, RestoreVolumes)
	if r.CatchUp && !restoresVolumes {
		if err := stopOnNewerData(ctx, s, r.Environment); err != nil {
			return err
		}
	}
	if r.Refit {
		if err := refit(ctx, s, r.Environment); err != nil {
			return err
		}
	}
	for _, action := range r.Actions {
		if err := take(ctx, s, r, action, restore); err != nil {
			return err
		}
	}
	if r.CatchUp && restoresVolumes { // A restore starts the application, and the next version needs those volumes too.
		if err := stopOnNewerData(ctx, s, r.Environment); err != nil {
			return err
		}
	}
	if r.CatchUp {
		if err := s.CatchUp(ctx, r.Environment); err != nil {
			return err
		}
	}
	// End maintenance as soon as one host serves the environment, but report success only when all hosts do.
	if _, err := s.AwaitStart(ctx, r.Environment, envops.IsServed); err != nil {
		return err
	}
	if slices.Contains(r.Actions, Open) {
		if err := s.SetMaintenance(ctx, r.Environment, ""); err != nil {
			return err
		}
	}
	_, err := s.AwaitStart(ctx, r.Environment, envops.IsHealthy)
	return err
}

// take performs one action on an environment. It does not handle Open, which must wait until the service is healthy.
func take(ctx context.Context, s installer.Session, r Revival, action RevivalAction, restore string) (err error) {
	name := r.Environment
	switch action {
	case RestoreVolumes:
		rollout := service.Rollout{ID: restore}
		if restore == "" {
			rollout, err = requestRestore(ctx, s, r, "")
		}
		if err == nil {
			err = s.AwaitLive(ctx, rollout.ID)
		}
		if _, reverted := errors.AsType[*envops.NotLiveError](err); reverted {
			err = restoreThroughOlderVersion(ctx, s, r, err)
		}
	case RestoreIfEmpty:
		err = restoreIfEmpty(ctx, s, r)
	case EmptyVolumes:
		s.Note("%s: taking empty volumes", name)
		err = s.SetHome(ctx, name, service.HomeRequest{Host: r.Host, OldHomeIsOff: r.NewHome})
	case Start:
		s.Note("%s: starting", name)
		err = s.Act(ctx, name, service.Rollback, service.RolloutRequest{})
	case Migrate:
		s.Note("%s: deploying its version again, because its database is empty", name)
		err = s.Act(ctx, name, service.Deploy, service.RolloutRequest{})
	case Retry:
		var e service.Environment
		// Restart an unhealthy service now, because its host might wait minutes before it tries again.
		// A healthy one is restarted if it has got a new secret, such as the URL of its database's new server.
		// If the data lacks its migration, the restart might fail, and a deployment follows anyway.
		e, err = s.Read(ctx, name)
		needsRestart := !envops.IsServed(e) || len(e.NewerSecrets) > 0
		if err == nil && needsRestart && (e.Mismatch == nil || !e.Mismatch.Behind) {
			s.Note("%s: restarting", name)
			err = s.Act(ctx, name, service.Restart, service.RolloutRequest{})
		}
	}
	return err
}

// AllowChanges ends the cluster's maintenance mode, if the final backup of a move has turned it on.
func AllowChanges(ctx context.Context, s installer.Session, last setup.LastBackup) error {
	now, err := envops.Ask(ctx, s.API.Maintenance)
	if err != nil || !IsFrozenBy(last, now) {
		return err
	}
	return s.SetClusterMaintenance(ctx, model.MaintenanceRequest{State: fsm.Normal})
}
