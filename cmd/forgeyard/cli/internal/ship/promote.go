// This file is the step for an environment that follows a channel. It promotes the release, and finds the rollout that
// results.

package ship

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/roles/client"
	release "github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

var errNotReached = &access.Fault{Code: "FY-SVC-014", Message: "the version has not reached the environment"}

// promote promotes a release to a channel, and returns the environment's rollout of it once that has ended.
func promote(
	ctx context.Context, f fleet, user User, request Request, r Release, channel string,
) (model.Rollout, error) {
	p, err := requestPromotion(ctx, f, request, r, channel)
	if err != nil {
		return model.Rollout{}, err
	}
	err = f.poll(ctx, func() (bool, string, error) {
		now, err := shell.Call1(ctx, f.API, (*client.Client).Promotion, p.ID)
		if err == nil {
			p = now
		}
		return p.State.Final(), promotionStatus(p), err
	})
	if err != nil {
		return model.Rollout{}, err
	}
	if p.State != release.Published {
		return model.Rollout{}, errNotReached.
			Because("the promotion of %s to %s/%s was not published; its final state is %s: %s",
				f.name(r.Version), f.project(), channel, p.Status(), cmp.Or(p.Ending(), "by "+p.CancelledBy)).
			Hinted("see: forgeyard release show %s", p.ID)
	}
	f.Out.Progress("the channel %s/%s has published %s", f.project(), channel, f.name(r.Version))
	return awaitFollower(ctx, f, p, user.ShowMigration)
}

// AwaitFollower returns an environment's rollout of a published promotion, once that has ended.
func (s Shipper) AwaitFollower(ctx context.Context, environment string, p release.Promotion) (model.Rollout, error) {
	return awaitFollower(ctx, fleet{s, environment}, p, func(context.Context, model.Rollout) {})
}

func readChannel(ctx context.Context, f fleet, channel string) (release.History, error) {
	h, err := shell.Call3(ctx, f.API, (*client.Client).Channel, f.project(), channel, client.Page{})
	if shell.RefusedAs(err, access.ErrNotFound) {
		name := f.project() + "/" + channel
		err = errNotReached.Because("%s follows the channel %s, which does not exist", f.environment, name).
			Hinted("ask an admin to create it: forgeyard release channel set %s", name)
	}
	return h, err
}

func promotionStatus(p release.Promotion) string {
	if p.Waiting == "" {
		return ""
	}
	status := fmt.Sprintf("the promotion to %s/%s waits for %s", p.Project, p.Channel, p.Waiting)
	if len(p.ApprovedBy) < p.ApprovalsNeeded {
		status += "; somebody else approves it with: forgeyard release approve " + p.ID
	}
	return status
}

// requestPromotion returns the promotion of a release, and requests one unless it is in progress or published. If
// another version is being promoted, it waits for that first.
func requestPromotion(
	ctx context.Context, f fleet, request Request, r Release, channel string,
) (p release.Promotion, err error) {
	var refusedBehind string // the unfinished promotion because of which the request was refused, if any
	err = f.poll(ctx, func() (bool, string, error) {
		h, err := readChannel(ctx, f, channel)
		if err != nil {
			return false, "", err
		}
		if current, found := currentPromotion(h); found && current.Version == r.Version {
			p = current
			return true, "", nil
		}
		inFlight := h.Channel.InFlight
		if inFlight != "" && inFlight == refusedBehind {
			const waiting = "the channel %s/%s must first finish the promotion %s"
			return false, fmt.Sprintf(waiting, f.project(), channel, inFlight), nil
		}
		in := release.PromoteRequest{Version: r.Version}
		in.Shipment = conditions(f, request, r)
		var previous string
		if len(h.Promotions) > 0 {
			previous = h.Promotions[0].ID
		}
		p, err = shell.Call(ctx, f.API, func(c *client.Client, ctx context.Context) (release.Promotion, error) {
			return c.Promote(ctx, requestKey(f.environment, r.Version, previous), f.project(), channel, in)
		})
		if shell.RefusedAs(err, release.ErrInFlight) {
			refusedBehind = inFlight
			return false, "", nil
		}
		return err == nil, "", err
	})
	return p, err
}

// currentPromotion returns a channel's promotion in progress, or else the one that it has published last.
func currentPromotion(h release.History) (_ release.Promotion, found bool) {
	i := slices.IndexFunc(h.Promotions, func(p release.Promotion) bool {
		if h.Channel.InFlight != "" {
			return p.ID == h.Channel.InFlight
		}
		return p.State == release.Published
	})
	if i < 0 {
		return release.Promotion{}, false
	}
	return h.Promotions[i], true
}

// published is a version that a channel has published.
type published struct {
	channel, version string
	requestedAt      time.Time // when its promotion was requested
}

// follower is the state of an environment that follows a channel.
type follower struct {
	channelVersion string // the version that the channel has now
	environment    model.Environment
	outcome        model.Outcome // how the published version has fared
	rollout        model.Rollout // the rollout of that outcome, if there is one
}

// awaitFollower waits until the environment has rolled out a published version, or has failed to.
func awaitFollower(
	ctx context.Context, f fleet, promotion release.Promotion, show func(context.Context, model.Rollout),
) (model.Rollout, error) {
	p := published{channel: promotion.Channel, version: promotion.Version, requestedAt: promotion.RequestedAt}
	var now follower
	err := f.poll(ctx, func() (done bool, status string, err error) {
		if now, err = readFollower(ctx, f, p); err != nil {
			return false, "", err
		}
		show(ctx, now.rollout)
		done, status, err = now.judge(p)
		return done, f.Out.Names.Prose(f.environment, status), err
	})
	return now.rollout, err
}

// readFollower reads the rollout last. If the channel or the environment shows a failure, the rollout's state is then
// at least as recent.
func readFollower(ctx context.Context, f fleet, p published) (now follower, err error) {
	h, err := readChannel(ctx, f, p.channel)
	if err != nil {
		return now, err
	}
	now.channelVersion = h.Channel.Version
	if now.environment, err = f.readEnvironment(ctx); err != nil {
		return now, err
	}
	now.outcome, err = f.readOutcome(ctx, p.version)
	if err == nil && now.outcome.Rollout != "" {
		now.rollout, err = f.readRollout(ctx, now.outcome.Rollout)
	}
	return now, err
}

// judge reports whether the rollout of a published version has ended. It fails if there will be none.
func (now follower) judge(p published) (done bool, status string, err error) {
	e, r := now.environment, now.rollout
	wasLiveAlready := e.Live != nil && e.Live.ID == r.ID && !isChanging(e)
	isHistory := r.State.Final() && r.RequestedAt.Before(p.requestedAt) && !wasLiveAlready
	if now.outcome.Rollout != "" && !isHistory {
		switch {
		case !r.State.Final():
			return false, strings.TrimSpace(envops.Summary(r) + "  " + r.Reason), nil
		case now.outcome.Retried:
			return false, fmt.Sprintf("the environment tries %s again after: %s", p.version, r.Reason), nil
		}
		return true, "", nil
	}
	var obstacle string
	switch {
	case now.channelVersion != p.version:
		obstacle = "the channel has moved on to " + now.channelVersion
	case followedChannel(e.Settings) != p.channel:
		obstacle = "it no longer follows the channel"
	case e.Behind != "":
		obstacle = e.Behind
	default:
		return false, "", nil
	}
	return false, "", errNotReached.Because("%s does not deploy %s: %s", e.Name, p.version, obstacle).
		Hinted("see: forgeyard env status %s", e.Name)
}
