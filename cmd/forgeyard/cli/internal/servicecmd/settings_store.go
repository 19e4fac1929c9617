// This file sends a change of an environment's settings to the daemon.

package servicecmd

import (
	"context"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// changeSettings sends a change, which the daemon refuses unless the environment is still as in before. That is the zero value for a new environment.
// Daemons of 0.10.0 can only replace all settings, so they get whole, which is the expected result.
func (a *app) changeSettings(ctx context.Context, before model.Environment, change model.SettingsChange, whole model.Settings) (model.Environment, error) {
	if readFromOlderDaemon := before.Name != "" && before.SettingsDigest == ""; !readFromOlderDaemon {
		change.Expect = &before.SettingsDigest
	}
	e, err := shell.Call1(ctx, a.App, (*client.Client).ChangeEnvironment, change)
	if refusedAs(err, access.ErrNotFound) {
		return a.replaceSettings(ctx, whole, change.ReplaceAccess)
	}
	a.warnOfMissingBackupSources(e)
	return e, err
}

// replaceSettings replaces all settings, whatever is stored.
func (a *app) replaceSettings(ctx context.Context, settings model.Settings, replaceAccess bool) (model.Environment, error) {
	store := (*client.Client).SetEnvironment
	if replaceAccess {
		store = (*client.Client).ReplaceEnvironment
	}
	e, err := shell.Call1(ctx, a.App, store, settings)
	a.warnOfMissingBackupSources(e)
	return e, err
}

func (a *app) warnOfMissingBackupSources(e model.Environment) {
	for _, name := range e.MissingBackupSources {
		a.Note("warning: rollout.backup_first names %s, which does not exist, so no version with a migration can be deployed; see: forgeyard env list", name)
	}
}
