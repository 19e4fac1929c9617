// This file has the steps that request the rollout of a release, or join the one that exists.

package ship

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"reflect"
	"slices"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/roles/client"
	release "github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// confirmLoss asks before new containers replace ones that have files outside their volumes. Even a script must agree
// if those have changed, or if the image is kept. Users do that to add a missing volume, and expect the files to move
// into it.
func confirmLoss(ctx context.Context, user User, p plan, version string) error {
	e := *p.existing
	loss := envops.UnkeptLoss(e)
	unchanged := !envops.ReplacesContainers(e, version) && reflect.DeepEqual(p.settings, e.Settings)
	if loss == "" || unchanged {
		return nil
	}
	return user.ConfirmLoss(ctx, loss, p.KeepImage || envops.HasChangedUnkept(e))
}

// deploy returns the rollout of a release. It requests a new one unless an existing one can be joined.
func deploy(ctx context.Context, f fleet, user User, request Request, r Release) (model.Rollout, error) {
	var e model.Environment
	var history []model.Rollout
	// The history is read first. A rollout that goes live between the two reads then appears in at least one of them.
	err := f.retry(ctx, func() (err error) {
		if history, err = f.readHistory(ctx); err != nil {
			return err
		}
		e, err = f.readEnvironment(ctx)
		return err
	})
	if err != nil {
		return model.Rollout{}, err
	}
	if existing := rolloutToJoin(e, history, r.Release); existing != nil {
		return join(ctx, f, *existing)
	}

	in := model.RolloutRequest{Version: r.Version, Absent: request.Absent, DropVolumes: request.DropVolumes}
	in.Shipment = conditions(f, request, r)
	var previous string
	if len(history) > 0 {
		previous = history[0].ID
	}
	key := requestKey(f.environment, r.Version, previous)
	return envops.RequestWithConsent(ctx, user, in, func(in model.RolloutRequest) (model.Rollout, error) {
		return retrying(ctx, f, func(ctx context.Context) (model.Rollout, error) {
			return shell.Call(ctx, f.API, func(c *client.Client, ctx context.Context) (model.Rollout, error) {
				return c.RequestRollout(ctx, key, f.environment, model.Deploy, in)
			})
		})
	})
}

// rolloutToJoin returns the rollout of a release on which to report, or nil if a new one is needed. A release that
// failed before it went live is tried again, but one that was rolled back is not. The history is sorted newest first.
func rolloutToJoin(e model.Environment, history []model.Rollout, of release.Release) *model.Rollout {
	// A deleted release may have had the same version.
	ofRelease := func(r model.Rollout) bool { return r.Version == of.Version && !r.RequestedAt.Before(of.CreatedAt) }
	inFlight := slices.IndexFunc(history, func(r model.Rollout) bool { return !r.State.Final() })
	wentLive := slices.IndexFunc(history, func(r model.Rollout) bool { return ofRelease(r) && r.State == model.Live })

	isOnItsWay := inFlight >= 0 && ofRelease(history[inFlight]) && history[inFlight].AbortedBy == ""
	isLive := e.Live != nil && ofRelease(*e.Live)
	lacksMigration := e.Mismatch != nil && e.Mismatch.Behind
	needsAnother := inFlight >= 0 || e.Changed || lacksMigration
	switch {
	case isOnItsWay:
		return &history[inFlight]
	case wentLive >= 0 && history[wentLive].Undone:
		return &history[wentLive]
	case isLive && !needsAnother:
		return e.Live
	}
	return nil
}

// join says that a rollout exists already, and returns its present state.
func join(ctx context.Context, f fleet, r model.Rollout) (model.Rollout, error) {
	f.Out.Progress("%s has a rollout already, which %s requested at %s",
		f.name(r.Version), r.Requester(), shell.Stamp(r.RequestedAt))
	if r.Undone {
		f.Out.Progress("that rollout was rolled back; to try it again: forgeyard env deploy %s %s --wait-for-watch",
			f.environment, r.Version)
	}
	return retrying(ctx, f, func(ctx context.Context) (model.Rollout, error) { return f.readRollout(ctx, r.ID) })
}

// requestKey derives an idempotency key from the environment, the version, and the preceding rollout or promotion.
// Two concurrent commands get the same key, so they count as one request.
func requestKey(environment, version, previous string) string {
	return fmt.Sprintf("ship-%.16x", sha256.Sum256([]byte(environment+" "+version+" "+previous)))
}

// conditions returns what the daemon checks when it stores the request for a rollout or a promotion.
func conditions(f fleet, request Request, r Release) *model.Shipment {
	c := cmp.Or(request.Commit, &release.Commit{})
	return &model.Shipment{
		Environment: f.environment, KeepsImageOf: r.keepsImageOf,
		Commit: c.ID, Pipeline: c.Pipeline, Repository: c.Repository,
	}
}

// recheckCommit checks again that the request's commit may be shipped. A rollback or a newer pipeline may have
// intervened during an upload, or during the wait for a channel.
func recheckCommit(ctx context.Context, f fleet, request Request, channel string) error {
	if request.Commit == nil {
		return nil
	}
	_, err := readShipmentPlan(ctx, f, request, channel)
	return err
}
