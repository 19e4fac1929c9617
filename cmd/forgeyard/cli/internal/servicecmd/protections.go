// This file compares an environment's protections, such as its access rule, with those in a settings file.

package servicecmd

import (
	"fmt"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/service/servicefile"
)

// missingProtections returns the protective settings, such as an access rule, that applying the file would
// take from the environment. `omitted` lists those that the file does not mention, and `removed` those that it
// sets to "none". It includes an access rule that a restored database has lost but the hosts still enforce.
func missingProtections(file servicefile.EnvironmentFile, e model.Environment) (omitted, removed []servicefile.Protection) {
	if slices.ContainsFunc(e.KeptRules, func(k model.KeptRule) bool { return k.Rule == model.AccessRule && k.On }) {
		e.Settings.Access = &model.Access{}
	}
	for _, p := range servicefile.Protections() {
		switch {
		case !p.IsLost(e.Settings, file.Settings):
		case slices.Contains(file.Removes, p.Field):
			removed = append(removed, p)
		default:
			omitted = append(omitted, p)
		}
	}
	return omitted, removed
}

// withProtections returns `settings`, as read from an environment's file, with the protections listed
// in `kept` copied over from `stored`, as the daemon will store them. It returns an error if the combination is invalid.
func withProtections(settings, stored model.Settings, kept []servicefile.Protection) (model.Settings, error) {
	for _, p := range kept {
		p.Copy(&settings, stored)
	}
	settings.Routes = model.MergeRoutes(nil, settings.Routes)
	if err := settings.Validate(); err != nil {
		return settings, &shell.Refusal{
			Message: fmt.Sprintf("the file does not fit the protections that %s has (%s), so no setting was changed: %v", stored.Name, fieldsOf(kept), err),
			Hint:    "compare it with the stored settings: forgeyard env settings " + stored.Name,
		}
	}
	return settings, nil
}

func (a *app) noteKept(omitted []servicefile.Protection) {
	for _, p := range omitted {
		if p.Field == "routes" {
			a.Note("keeping the routes that the file omits; to remove one, write none as its target")
			continue
		}
		a.Note("keeping %s, which the file omits; to remove that setting, set it to none in the file", p.Field)
	}
}

func fieldsOf(protections []servicefile.Protection) string {
	return strings.Join(fieldList(protections), ", ")
}

func fieldList(protections []servicefile.Protection) (fields []string) {
	for _, p := range protections {
		fields = append(fields, p.Field)
	}
	return fields
}

func removesAccess(file servicefile.EnvironmentFile) bool {
	return slices.Contains(file.Removes, string(model.AccessRule))
}

func statesAccess(file servicefile.EnvironmentFile) bool {
	return file.Settings.Access != nil || removesAccess(file)
}

// hostsKeepAccess reports whether any host still enforces an access rule that was lost in a database restore.
func hostsKeepAccess(e model.Environment) bool {
	return slices.ContainsFunc(e.KeptRules, func(k model.KeptRule) bool { return k.Rule == model.AccessRule })
}

// oldPasswordWarning returns a warning if applying the access rule could revert a site's password, and "" otherwise. That can
// happen after a database restore: the hosts still enforce the latest password, but the database has the one from the backup.
func oldPasswordWarning(e model.Environment, rule *model.Access) string {
	stored := e.Settings.Access
	if !hostsKeepAccess(e) || e.PasswordMissing || rule == nil || stored == nil || rule.PasswordSecret == "" || rule.PasswordSecret != stored.PasswordSecret {
		return ""
	}
	return fmt.Sprintf("this brings back the password of the restored backup; if that has changed since, first run: forgeyard secret set %s --env %s",
		rule.PasswordSecret, e.Name)
}
