// This file replaces the keeper's binary without downtime. It decides when that is safe, and resumes the work in the
// new binary.

package keeper

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/restore"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// resumeLimit is how long an upgraded keeper waits for its environments to adopt the processes that the old binary left running.
const resumeLimit = 30 * time.Second

type replacer struct {
	succession   Succession
	environments *environments
	log          *slog.Logger
	drills       *restore.DrillSlot
}

// run re-executes the keeper's binary after each upgrade request, as soon as no work is in progress.
func (r replacer) run(ctx context.Context, requests <-chan os.Signal) {
	if healthy := r.succession.Inherited(); healthy != nil {
		r.resume(ctx, healthy)
	}
	for {
		select {
		case <-ctx.Done():
			return
		case <-requests:
		}
		r.log.Info("the keeper will replace its binary once no rollout, watch period or command is in progress")
		err := r.succession.CheckSuccessor(ctx)
		if err == nil {
			err = r.replaceWhenIdle(ctx)
		}
		if ctx.Err() == nil {
			r.log.Error("the upgrade has failed, and the keeper continues with its current binary", "err", err)
		}
	}
}

// replaceWhenIdle waits for all work except a drill, and replaces the binary. It returns only on failure.
func (r replacer) replaceWhenIdle(ctx context.Context) (err error) {
	defer r.drills.Preempt(ctx, "an upgrade of the keeper")()
	for err == nil {
		if err = r.tryToReplace(ctx); errors.Is(err, ErrBusy) {
			err = backoff.Sleep(ctx, 250*time.Millisecond)
		}
	}
	return err
}

// resume hands the listening ports to the new proxy after a keeper upgrade. It first waits, for at
// most resumeLimit, until the previous routes are restored.
func (r replacer) resume(ctx context.Context, healthy []string) {
	unrouted := func(e *environment) bool { return !e.loop.Ask(func() bool { return e.routed(healthy) }) }
	for began := time.Now(); time.Since(began) < resumeLimit && backoff.Sleep(ctx, 5*time.Millisecond) == nil; {
		if !r.succession.Unclaimed() && !slices.ContainsFunc(r.environments.all(), unrouted) {
			break
		}
	}
	for _, e := range r.environments.all() {
		e.loop.Ask(func() bool { return true }) // Wait for one more iteration of the event loop, so that it has updated the routes.
	}
	if err := r.succession.Resume(); err != nil {
		r.log.Error("the hand-over from the keeper's previous binary is incomplete", "err", err)
		return
	}
	r.log.Info("took over from the last binary")
}

// tryToReplace upgrades the keeper if all environments are idle. It pauses their event loops, and execs the new binary. It returns only on failure.
func (r replacer) tryToReplace(ctx context.Context) error {
	all := r.environments.all()
	if slices.ContainsFunc(all, func(e *environment) bool { return !e.loop.Ask(e.quiet) }) {
		return ErrBusy
	}
	if err := r.succession.CheckSuccessor(ctx); err != nil { // Check the new binary again, because the file may have changed during the wait.
		return err
	}
	thaw := make(chan struct{})
	defer close(thaw)
	var healthy []string
	for _, e := range all {
		frozen := make(chan bool, 1)
		if e.loop.Post(func() {
			healthy = append(healthy, e.processes.HealthyKeys()...)
			frozen <- e.quiet()
			<-thaw
		}) && !<-frozen {
			return ErrBusy
		}
	}
	// Do not upgrade a keeper that is shutting down. The check is needed because its event loops still respond during shutdown.
	if err := ctx.Err(); err != nil {
		return err
	}
	return r.environments.whileOnly(all, func() error { return r.succession.Replace(healthy) })
}
