// This file sends a change of an environment's settings to the daemon.

package servicecmd

import (
	"context"
	"maps"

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
	if err == nil {
		a.warnOfOverriddenValues(ctx, before.Settings, e.Settings)
	}
	return e, err
}

// warnOfOverriddenValues warns if a new value of the environment's file has no effect, because env var overrides it.
func (a *app) warnOfOverriddenValues(ctx context.Context, before, after model.Settings) {
	if maps.Equal(before.Env, after.Env) {
		return
	}
	// The error is ignored, because the settings are stored, with or without the warning.
	list, _ := shell.Call1(ctx, a.App, (*client.Client).Variables, after.Name)
	for _, v := range list.Variables {
		value := after.Env[v.Name]
		overridden := v.Source == model.FromCommand && v.Overrides == model.FromSettings && !v.Removed
		if overridden && value != before.Env[v.Name] && value != v.Value {
			a.Note("warning: env var overrides the file's %s; to use that value: forgeyard env var unset %s %[1]s",
				v.Name, after.Name)
		}
	}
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
