// This file implements forgeyard ship for an environment that follows a channel: promoting the release, and finding the
// rollout that follows.

package servicecmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
	release "github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

var errNotReached = &access.Fault{Code: "FY-SVC-014", Message: "the version has not reached the environment"}

func (s *shipper) readChannel(ctx context.Context) (release.History, error) {
	h, err := shell.Call3(ctx, s.App, (*client.Client).Channel, s.project, s.channel, client.Page{})
	if refusedAs(err, access.ErrNotFound) {
		err = errNotReached.Because("%s follows the channel %s/%s, which does not exist", s.environment, s.project, s.channel).
			Hinted("ask an admin to create it: forgeyard release channel set %s/%s", s.project, s.channel)
	}
	return h, err
}

// promote promotes the version to the environment's channel, waits for the resulting rollout to end, and returns it.
func (s *shipper) promote(ctx context.Context) (model.Rollout, error) {
	p, err := s.requestPromotion(ctx)
	if err != nil {
		return model.Rollout{}, err
	}
	err = s.poll(ctx, s.environment, func() (bool, string, error) {
		now, err := shell.Call1(ctx, s.App, (*client.Client).Promotion, p.ID)
		if err == nil {
			p = now
		}
		return p.State.Final(), promotionStatus(p), err
	})
	if err != nil {
		return model.Rollout{}, err
	}
	if p.State != release.Published {
		return model.Rollout{}, errNotReached.Because("the promotion of %s to %s/%s was not published; its final state is %s: %s",
			s.version, s.project, s.channel, p.State, cmp.Or(p.Reason, "by "+p.CancelledBy)).Hinted("see: forgeyard release show %s", p.ID)
	}
	s.progress("the channel %s/%s has published %s", s.project, s.channel, s.version)
	return s.awaitFollow(ctx, p.RequestedAt)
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

// requestPromotion returns the promotion of this version, and requests one unless it is already in progress or published. If another version is being
// promoted, it waits for that first.
func (s *shipper) requestPromotion(ctx context.Context) (p release.Promotion, err error) {
	refusedBehind := "" // refusedBehind is the ID of the unfinished promotion, if any, because of which this request was refused.
	err = s.poll(ctx, s.environment, func() (bool, string, error) {
		h, err := s.readChannel(ctx)
		if err != nil {
			return false, "", err
		}
		inFlight := h.Channel.InFlight
		i := slices.IndexFunc(h.Promotions, func(p release.Promotion) bool {
			return p.ID == inFlight || inFlight == "" && p.State == release.Published
		})
		switch {
		case i >= 0 && h.Promotions[i].Version == s.version:
			p = h.Promotions[i]
			return true, "", nil
		case inFlight != "" && inFlight == refusedBehind:
			return false, fmt.Sprintf("the channel %s/%s must first finish the promotion %s", s.project, s.channel, inFlight), nil
		}
		shipment, err := s.shipment(ctx)
		if err != nil {
			return false, "", err
		}
		key := s.requestKey("")
		if len(h.Promotions) > 0 {
			key = s.requestKey(h.Promotions[0].ID)
		}
		p, err = shell.Call(ctx, s.App, func(c *client.Client, ctx context.Context) (release.Promotion, error) {
			return c.Promote(ctx, key, s.project, s.channel, release.PromoteRequest{Version: s.version, Shipment: shipment})
		})
		if refusedAs(err, release.ErrInFlight) {
			refusedBehind = inFlight
			return false, "", nil
		}
		return err == nil, "", err
	})
	return p, err
}

// awaitFollow waits until an environment that follows a channel has rolled out a promoted version, or
// has failed to. The time argument is when the version was promoted.
func (s *shipper) awaitFollow(ctx context.Context, promoted time.Time) (r model.Rollout, err error) {
	migration := migrationLog{view: &rolloutView{app: s.app}}
	err = s.poll(ctx, s.environment, func() (bool, string, error) {
		// Read the channel and the environment first, and the rollout last. If either of the first two shows a
		// failure, the rollout's state is then at least as recent.
		h, err := s.readChannel(ctx)
		if err != nil {
			return false, "", err
		}
		e, err := s.readEnvironment(ctx)
		if err != nil {
			return false, "", err
		}
		o, err := s.outcome(ctx)
		if err == nil && o.Rollout != "" {
			r, err = shell.Call1(ctx, s.App, (*client.Client).Rollout, o.Rollout)
		}
		if err != nil {
			return false, "", err
		}
		migration.show(ctx, r)
		// The version was already live, so no new rollout will follow.
		settled := e.Live != nil && e.Live.ID == r.ID && (e.Latest == nil || e.Latest.State.Final())
		current := o.Rollout != "" && (settled || !r.State.Final() || !r.RequestedAt.Before(promoted))
		switch {
		case current && !r.State.Final():
			return false, strings.TrimSpace(rolloutSummary(r) + "  " + r.Reason), nil
		case current && o.Retried:
			return false, fmt.Sprintf("the environment tries %s again after: %s", s.version, r.Reason), nil
		case current:
			return true, "", nil
		}
		obstacle := e.Behind
		if h.Channel.Version != s.version {
			obstacle = "the channel has moved on to " + h.Channel.Version
		} else if followedChannel(e) != s.channel {
			obstacle = "it no longer follows the channel"
		}
		if obstacle == "" {
			return false, "", nil
		}
		return false, "", errNotReached.Because("%s does not deploy %s: %s", s.environment, s.version, obstacle).
			Hinted("see: forgeyard env status %s", s.environment)
	})
	return r, err
}
