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

// askOrWarn asks the user to confirm a loss of files if there is a terminal. Otherwise it only warns, so that a script
// is not stopped.
func (a *app) askOrWarn(ctx context.Context, loss string, yes bool) error {
	switch {
	case loss == "" || yes:
		return nil
	case a.canAsk():
		return a.Confirm(ctx, false, loss, discardQuestion)
	}
	a.Note("warning: %s", loss)
	return nil
}

// confirmRollout asks for confirmation before a restart, deployment or rollback deletes files outside
// persistent volumes. It continues if reading the environment is refused, because the user may have
// permission to deploy but not to read. If the refusal has another cause, the rollout request reports it.
func (a *app) confirmRollout(ctx context.Context, environment string, action model.Action, version string, yes bool) error {
	switch {
	case yes, action == model.Stop:
		return nil
	case action == model.Rollback:
		return a.confirmRollback(ctx, environment)
	}
	e, err := shell.Call1(ctx, a.App, (*client.Client).Environment, environment)
	if refusal, answered := errors.AsType[*client.Error](err); answered && refusal.Status/100 == 4 {
		return nil
	}
	if err != nil || action == model.Deploy && !envops.ReplacesContainers(e, version) {
		return err
	}
	return a.askOrWarn(ctx, envops.UnkeptLoss(e), false)
}

// confirmRollback is like confirmRollout for a rollback. It ignores any failure to read the environment, which must not prevent a rollback during an outage.
func (a *app) confirmRollback(ctx context.Context, environment string) error {
	reading, cancel := context.WithTimeout(ctx, rollbackReadTimeout)
	defer cancel()
	e, err := shell.Call1(reading, a.App, (*client.Client).Environment, environment)
	if err != nil {
		return nil
	}
	return a.askOrWarn(ctx, envops.UnkeptLoss(e), false)
}
