// This file has the steps that create an environment or change its settings. A new protection, such as an access rule,
// takes effect before the version is deployed. One is removed only after the version has passed its watch.

package ship

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/envsettings"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// applySettings creates the environment or applies its file, and returns the settings that it then has.
func applySettings(ctx context.Context, f fleet, p plan) (model.Settings, error) {
	// The environment is read again, because it may have changed during a long upload.
	existing, err := findEnvironment(ctx, f, p.Request)
	switch {
	case err != nil:
		return p.settings, err
	case existing == nil:
		return p.settings, createEnvironment(ctx, f, p)
	case p.Settings == nil:
		return p.settings, checkHasDomains(existing.Settings, p.Domains)
	}
	if p.settings, err = protectedSettings(*p.Settings, existing); err != nil {
		return p.settings, err
	}
	return p.settings, changeEnvironment(ctx, f, p, *existing)
}

func createEnvironment(ctx context.Context, f fleet, p plan) error {
	if err := storeSettings(ctx, f, p, model.Environment{}); err != nil {
		return err
	}
	f.Out.Progress("created %s on the hosts with %s", f.environment, strings.Join(p.settings.Hosts, ", "))
	return nil
}

func changeEnvironment(ctx context.Context, f fleet, p plan, existing model.Environment) error {
	omitted, removed := envsettings.MissingProtections(*p.Settings, existing)
	f.settings().NoteKept(omitted)
	if len(removed) > 0 {
		f.Out.Progress("keeping %s until this version has passed its watch", removed)
	}
	changed := changedFields(existing.Settings, p.settings)
	warning := envsettings.OldPasswordWarning(existing, p.settings.Access)
	if warning != "" && slices.Contains(changed, string(model.AccessRule)) {
		return &shell.Refusal{
			Message: warning,
			Hint: "if the password is unchanged, apply the file once: " +
				"forgeyard env set FILE --yes",
		}
	}
	// If a protection is to be removed later, even unchanged settings are sent. A user who may not store them is then
	// refused before anything is deployed.
	if len(changed) == 0 && len(removed) == 0 {
		return nil
	}
	if err := storeSettings(ctx, f, p, existing); err != nil {
		return err
	}
	if len(changed) > 0 {
		f.Out.Progress("changed the settings of %s: %s", f.environment, strings.Join(changed, ", "))
	}
	return nil
}

// storeSettings labels the hosts and stores the plan's settings, unless the environment differs from before by now.
func storeSettings(ctx context.Context, f fleet, p plan, before model.Environment) error {
	if err := recheckCommit(ctx, f, p.Request, followedChannel(p.settings)); err != nil {
		return err
	}
	change := model.SettingsChange{Settings: p.settings}
	if p.Settings != nil {
		change.Settings = p.Settings.Settings // The daemon keeps the protections that the file omits.
	}
	err := f.retry(ctx, func() error {
		labels := model.LabelRequest{Add: p.settings.Hosts}
		for _, host := range p.unlabelled {
			if _, err := shell.Call2(ctx, f.API, (*client.Client).LabelHost, host, labels); err != nil {
				return err
			}
		}
		_, err := f.settings().Change(ctx, before, change)
		return err
	})
	if denied := denial(err); denied != nil {
		denied.Message = fmt.Sprintf("nothing was deployed, because the settings of %s must change first: %s",
			f.environment, denied.Message)
		denied.Hint = "let an admin run this command once"
		if p.Settings != nil {
			denied.Hint = fmt.Sprintf("an admin applies the file with forgeyard env set, or creates a token that may: "+
				"forgeyard token create NAME --ship %s --permission %s",
				f.environment, Limited(access.EnvManage, f.environment))
		}
	}
	return err
}

// awaitAccessRule waits until the hosts have confirmed the stored access rule. Its errors begin with the words of
// change. If absent is nil, no host may be left out.
func awaitAccessRule(ctx context.Context, f fleet, absent *int, change string) error {
	wait := envops.Confirmation{Environment: f.environment, Change: change, Pending: envops.AwaitingRules}
	if absent != nil {
		wait.Absent = uint(*absent)
	}
	e, err := wait.Await(ctx, f.readEnvironment, f.Out)
	f.Out.WarnOfKeptRules(e)
	if e.PasswordMissing {
		f.Out.Note("warning: the site's password is missing, so no password is accepted until you store it: "+
			"forgeyard secret set %s --env %s", e.Settings.Access.PasswordSecret, e.Name)
	}
	return err
}

// removeProtections removes the protections that the request's file sets to "none". It refuses if the environment no
// longer has the applied settings and the shipped version, because the file may then be outdated.
func removeProtections(ctx context.Context, f fleet, request Request, applied model.Settings, version string) error {
	file := *request.Settings
	e, err := retrying(ctx, f, f.readEnvironment)
	if err != nil {
		return err
	}
	if _, removed := envsettings.MissingProtections(file, e); len(removed) > 0 {
		isLive := e.Live != nil && e.Live.Version == version
		if !isLive || len(changedFields(applied, e.Settings)) > 0 {
			return model.ErrState.
				Because("%s went live, but %s was changed meanwhile, so these settings were not removed: %s",
					f.name(version), e.Name, removed).
				Hinted("see: forgeyard env settings %s", e.Name)
		}
		if err := storeWithout(ctx, f, e, removed, envsettings.RemovesAccess(file)); err != nil {
			return err
		}
	}
	if !envsettings.RemovesAccess(file) {
		return nil
	}
	return awaitAccessRule(ctx, f, request.Absent, "the version is live. The removal of the access rule")
}

// storeWithout stores an environment's settings without some protections. If replaceAccess is true, the hosts also give
// up an access rule that they have kept since a restore.
func storeWithout(
	ctx context.Context, f fleet, e model.Environment, removed envsettings.Protections, replaceAccess bool,
) error {
	for _, p := range removed {
		p.Copy(&e.Settings, model.Settings{})
	}
	change := model.SettingsChange{Settings: e.Settings, Remove: removed.Fields(), ReplaceAccess: replaceAccess}
	err := f.retry(ctx, func() error {
		_, err := f.settings().Change(ctx, e, change)
		return err
	})
	if err != nil {
		return err
	}
	for _, p := range removed {
		f.Out.Note("removed %s from %s, so %s", p.Field, e.Name, p.Loss)
	}
	return nil
}

// changedFields returns the names of the top-level fields in which two settings differ.
func changedFields(before, after model.Settings) []string {
	fields := func(s model.Settings) (byName map[string]json.RawMessage) {
		s.Hosts = slices.Sorted(slices.Values(s.Hosts))
		text, _ := json.Marshal(s) // The error is ignored, because settings can always be encoded as JSON.
		_ = json.Unmarshal(text, &byName)
		return byName
	}
	old, now := fields(before), fields(after)
	all := maps.Clone(old)
	maps.Copy(all, now)
	isSame := func(name string) bool { return bytes.Equal(old[name], now[name]) }
	return slices.DeleteFunc(slices.Sorted(maps.Keys(all)), isSame)
}
