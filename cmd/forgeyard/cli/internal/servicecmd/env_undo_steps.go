// This file carries out an undo in a fleet that cannot do so by itself: one of Forgeyard 0.11.0, or one in which
// feature version 12 is not active yet.

package servicecmd

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// askForEachStep asks for each step of the undo, and waits until it has taken effect.
func (u *undoer) askForEachStep(ctx context.Context) error {
	for _, step := range []model.UndoStep{
		model.UndoDownload, model.UndoClose, model.UndoRestore, model.UndoStart, model.UndoOpen,
	} {
		err := u.take(ctx, step)
		if err == nil {
			err = u.awaitStep(ctx, step)
		}
		if err != nil {
			return u.explainFailedStep(ctx, err)
		}
	}
	u.plan.Progress.Outcome = model.UndoFinished
	return u.readReplaced(ctx)
}

func (u *undoer) awaitStep(ctx context.Context, step model.UndoStep) (err error) {
	progress := u.plan.Progress
	restores := slices.Sorted(maps.Values(progress.Restores))
	switch step {
	case model.UndoDownload:
		return u.awaitRollouts(ctx, restores, "downloading the snapshot", model.Rollout.HasDownloaded)
	case model.UndoClose:
		if _, err = u.fleet.AwaitRules(ctx, u.environment); err == nil && !progress.Stopped {
			_, err = u.fleet.Stop(ctx, u.environment)
		}
	case model.UndoRestore:
		return u.awaitRollouts(ctx, restores, "replacing the data", nil)
	case model.UndoStart:
		return u.awaitRollouts(ctx, []string{progress.Start}, "starting "+u.plan.Version, nil)
	}
	return err
}

// awaitRollouts waits until rollouts are far enough, or until their hosts serve them if farEnough is nil.
func (u *undoer) awaitRollouts(
	ctx context.Context, ids []string, doing string, farEnough func(model.Rollout) bool,
) error {
	for _, id := range ids {
		read := func(ctx context.Context) (model.Rollout, error) { return u.api.Rollout(ctx, id) }
		r, err := envops.Await(ctx, u.progress, read, func(r model.Rollout) (bool, string, error) {
			if r.State.Final() && r.State != model.Live {
				return false, "", &envops.NotLiveError{Rollout: r}
			}
			return r.State == model.Live || farEnough != nil && farEnough(r), r.Environment + ": " + doing, nil
		})
		if err == nil && farEnough == nil {
			_, err = u.fleet.AwaitStart(ctx, r.Environment, envops.IsServedByAll)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// explainFailedStep says in which state the site is. It cancels an undo that has failed before it changed anything.
func (u *undoer) explainFailedStep(ctx context.Context, failure error) error {
	if u.plan.Progress == nil || ctx.Err() != nil {
		return failure
	}
	cause := envops.Explain(failure)
	if notLive, ok := errors.AsType[*envops.NotLiveError](failure); ok {
		cause = notLive.Rollout.Environment + ": " + notLive.Rollout.Reason
		if !u.plan.Progress.Closed && u.take(ctx, model.UndoCancel) == nil {
			u.plan.Progress.Outcome = model.UndoFailed
		}
	}
	u.plan.Progress.Failure = cause
	return errors.Join(u.readReplaced(ctx), u.failure())
}

// awaitCancelledSteps waits until the rollouts of a cancelled undo have ended.
func (u *undoer) awaitCancelledSteps(ctx context.Context) error {
	for _, id := range u.plan.Progress.Restores {
		if _, err := u.fleet.AwaitRollout(ctx, id); err != nil {
			return err
		}
	}
	_, err := envops.Await(ctx, u.progress, u.readEnvironment, func(e model.Environment) (bool, string, error) {
		// The undo's stop or start may still be waiting.
		return e.Latest == nil || e.Latest.State.Final() || e.Latest.Action == model.Deploy, "", nil
	})
	if err != nil {
		return err
	}
	return u.readReplaced(ctx)
}

// readReplaced adds to the plan which data the undo has replaced, and the snapshots of that data.
func (u *undoer) readReplaced(ctx context.Context) error {
	progress := u.plan.Progress
	progress.Replaced = map[string]string{}
	for _, id := range append(slices.Sorted(maps.Values(progress.Restores)), progress.Start) {
		if id == "" {
			continue
		}
		r, err := envops.Ask(ctx, func(ctx context.Context) (model.Rollout, error) { return u.api.Rollout(ctx, id) })
		if err != nil {
			return err
		}
		if r.Action != model.Restore || r.State != model.Live {
			continue
		}
		progress.Replaced[r.Environment] = id
		for _, b := range r.Backups {
			d := model.Discarded{Environment: b.Environment, Rollout: id, Snapshot: b.Snapshot}
			u.plan.Discarded = append(u.plan.Discarded, d)
		}
	}
	return nil
}
