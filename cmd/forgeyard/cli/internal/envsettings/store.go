// Package envsettings applies an environment's file without losing a protection by accident. `env set` and `ship`
// share it.
//
// This file sends a change of the settings to the daemon.
package envsettings

import (
	"context"
	"maps"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Store changes the settings of environments, and warns of those that will not work as written.
type Store struct {
	API shell.Caller
	Out envops.Output
}

// Change sends a change, which the daemon refuses unless the environment is still as in before. That is the zero value
// for a new environment.
func (s Store) Change(
	ctx context.Context, before model.Environment, change model.SettingsChange,
) (model.Environment, error) {
	change.Expect = &before.SettingsDigest
	e, err := shell.Call1(ctx, s.API, (*client.Client).ChangeEnvironment, change)
	s.warnOfBackupSources(e)
	if err == nil {
		s.warnOfOverriddenValues(ctx, before.Settings, e.Settings)
	}
	return e, err
}

// warnOfOverriddenValues warns if a new value of the environment's file has no effect, because env var overrides it.
func (s Store) warnOfOverriddenValues(ctx context.Context, before, after model.Settings) {
	if maps.Equal(before.Env, after.Env) {
		return
	}
	// The error is ignored, because the settings are stored, with or without the warning.
	list, _ := shell.Call1(ctx, s.API, (*client.Client).Variables, after.Name)
	for _, v := range list.Variables {
		value := after.Env[v.Name]
		overridden := v.Source == model.FromCommand && v.Overrides == model.FromSettings && !v.Removed
		if overridden && value != before.Env[v.Name] && value != v.Value {
			s.Out.Note("warning: env var overrides the file's %s; to use that value: forgeyard env var unset %s %[1]s",
				v.Name, after.Name)
		}
	}
}

// ChangeUnread is like Change for a caller who cannot read the stored settings.
func (s Store) ChangeUnread(ctx context.Context, change model.SettingsChange) (model.Environment, error) {
	e, err := shell.Call1(ctx, s.API, (*client.Client).ChangeEnvironment, change)
	s.warnOfBackupSources(e)
	return e, err
}

func (s Store) warnOfBackupSources(e model.Environment) {
	for _, name := range e.MissingBackupSources {
		s.Out.Note("warning: rollout.backup_first names %s, which does not exist, "+
			"so no version with a migration can be deployed; see: forgeyard env list", name)
	}
	s.Out.WarnOfWrongBackup(e)
}

// NoteKept names the protections that stay although a file omits them.
func (s Store) NoteKept(omitted Protections) {
	for _, p := range omitted {
		if p.Field == "routes" {
			s.Out.Note("keeping the routes that the file omits; to remove one, write none as its target")
			continue
		}
		s.Out.Note("keeping %s, which the file omits; to remove that setting, set it to none in the file", p.Field)
	}
}
