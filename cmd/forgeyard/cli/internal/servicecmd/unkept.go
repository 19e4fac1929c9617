// This file asks for confirmation before a command would lose container data. That happens if the
// image declares a VOLUME, but the service has no persistent volume at that path.

package servicecmd

import (
	"context"
	"errors"
	"time"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

const (
	discardUsage    = "do not ask before deleting the files in an image VOLUME that is not kept"
	discardQuestion = "Delete those files?"
	// rollbackReadTimeout limits the time spent checking which files a rollback would delete, so that the check cannot hold up the rollback.
	rollbackReadTimeout = 3 * time.Second
)

// consent holds whether the user has agreed to lose the files in an image's VOLUME, with --yes or by an answer.
type consent struct {
	*app
	given bool
}

// ConfirmLoss returns an error unless the described files may be deleted. Where nobody can be asked, it refuses if
// strict is true, and otherwise only warns.
func (c *consent) ConfirmLoss(ctx context.Context, loss string, strict bool) error {
	if loss == "" || c.given {
		return nil
	}
	if !strict && !c.canAsk() {
		c.Note("warning: %s", loss)
		return nil
	}
	err := c.Confirm(ctx, false, loss, discardQuestion)
	c.given = err == nil
	return err
}

// requestRollout requests a rollout, once the user knows of the files that it may delete.
func (c *consent) requestRollout(
	ctx context.Context, key, environment string, action model.Action, in model.RolloutRequest,
) (model.Rollout, error) {
	if err := c.confirmRollout(ctx, environment, action, in.Version); err != nil {
		return model.Rollout{}, err
	}
	return envops.RequestWithConsent(ctx, c, in, func(in model.RolloutRequest) (model.Rollout, error) {
		return shell.Call(ctx, c.App, func(api *client.Client, ctx context.Context) (model.Rollout, error) {
			return api.RequestRollout(ctx, key, environment, action, in)
		})
	})
}

// confirmRollout asks for confirmation before a restart, deployment or rollback deletes files outside
// persistent volumes. It continues if reading the environment is refused, because the user may have
// permission to deploy but not to read. If the refusal has another cause, the rollout request reports it.
func (c *consent) confirmRollout(ctx context.Context, environment string, action model.Action, version string) error {
	switch {
	case c.given, action == model.Stop:
		return nil
	case action == model.Rollback:
		return c.confirmRollback(ctx, environment)
	}
	e, err := shell.Call1(ctx, c.App, (*client.Client).Environment, environment)
	if refusal, answered := errors.AsType[*client.Error](err); answered && refusal.Status/100 == 4 {
		return nil
	}
	if err != nil || action == model.Deploy && !envops.ReplacesContainers(e, version) {
		return err
	}
	return c.ConfirmLoss(ctx, envops.UnkeptLoss(e), envops.HasChangedUnkept(e))
}

// confirmRollback is like confirmRollout for a rollback. Neither a failure to read the environment nor the lack of a
// terminal may prevent a rollback during an outage.
func (c *consent) confirmRollback(ctx context.Context, environment string) error {
	reading, cancel := context.WithTimeout(ctx, rollbackReadTimeout)
	defer cancel()
	e, err := shell.Call1(reading, c.App, (*client.Client).Environment, environment)
	if err != nil {
		return nil
	}
	return c.ConfirmLoss(ctx, envops.UnkeptLoss(e), false)
}
