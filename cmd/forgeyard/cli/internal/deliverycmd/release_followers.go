// This file reports what the environments that follow a channel do with a promotion.

package deliverycmd

import (
	"context"
	"errors"
	"slices"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/ship"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/release/model"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// warnOfRefusals names the environments that will not deploy the version, as far as the caller may read them.
func (a *app) warnOfRefusals(ctx context.Context, p model.Promotion) {
	for _, name := range p.Followers() {
		warning, _ := shell.Call(ctx, a.App, func(c *client.Client, ctx context.Context) (string, error) {
			return envops.WarnOfRefusal(ctx, c, name, p.Version, p.Action == model.Rollback)
		})
		if warning != "" {
			a.Note("warning: %s", a.Names().Prose(name, warning))
		}
	}
}

// awaitFollowers waits for the rollouts of a published promotion, and returns it with their outcomes. It skips the
// environments that are stopped, or that the caller may not read.
func (a *app) awaitFollowers(c *cobra.Command, p model.Promotion) (_ model.Promotion, failure error) {
	ctx := c.Context()
	if c.Flags().Changed("timeout") {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, a.Timeout)
		defer cancel()
	}
	for _, name := range p.Followers() {
		if e, err := shell.Call1(ctx, a.App, (*client.Client).Environment, name); err != nil || envops.IsStopped(e) {
			continue
		}
		if err := a.awaitFollower(ctx, name, p); failure == nil {
			failure = err
		}
	}
	if now, err := shell.Call1(ctx, a.App, (*client.Client).Promotion, p.ID); err == nil {
		p = now
	}
	if errors.Is(failure, context.DeadlineExceeded) {
		failure = envops.UnknownOutcome(client.CodeLost, p.Followers()[0], "the rollout has not ended within --timeout")
	}
	if err := c.Context().Err(); err != nil {
		return p, err
	}
	return p, failure
}

// awaitFollower waits until an environment's present hosts serve the version of a published promotion.
func (a *app) awaitFollower(ctx context.Context, name string, p model.Promotion) error {
	shipper := ship.Shipper{API: a.App, Out: envops.Output{Progress: a.Note, Note: a.Note, Names: a.Names()}}
	r, err := shipper.AwaitFollower(ctx, name, p)
	if err != nil {
		return err
	}
	failed := errNotPromoted.Hinted("see: forgeyard env status %s", name)
	if r.State != service.Live {
		return failed.Because("the channel has published %s, but its rollout in %s ended as %s: %s",
			p.Version, name, r.State, r.Reason)
	}
	api, err := a.Client(ctx)
	if err != nil {
		return err
	}
	isBehind := func(h service.HostStatus) bool { return h.Present && !h.Current }
	_, err = envops.New(api, a.Note).AwaitStart(ctx, name, func(e service.Environment) bool {
		return !slices.ContainsFunc(e.Hosts, isBehind)
	})
	if late, isLate := errors.AsType[*envops.UnconfirmedError](err); isLate {
		return failed.Because("%s is live in %s, but not every host has switched to it: %v", p.Version, name, late)
	}
	return err
}
