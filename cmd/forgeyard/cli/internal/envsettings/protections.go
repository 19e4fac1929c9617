// This file compares an environment's protections, such as its access rule, with those in a settings file.

package envsettings

import (
	"fmt"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/service/servicefile"
)

// Protections lists settings that protect an environment, such as its access rule and its backup.
type Protections []servicefile.Protection

// Fields returns the names of the settings.
func (list Protections) Fields() (fields []string) {
	for _, p := range list {
		fields = append(fields, p.Field)
	}
	return fields
}

func (list Protections) String() string { return strings.Join(list.Fields(), ", ") }

// MissingProtections returns the protections that a file would take from an environment: those that it omits, and those
// that it sets to "none". They include an access rule that a restored database has lost but the hosts still enforce.
func MissingProtections(file servicefile.EnvironmentFile, e model.Environment) (omitted, removed Protections) {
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

// WithProtections returns the settings of a file with the kept protections of the stored settings, as the daemon will
// store them. It returns an error if the combination is invalid.
func WithProtections(settings, stored model.Settings, kept Protections) (model.Settings, error) {
	for _, p := range kept {
		p.Copy(&settings, stored)
	}
	settings.Routes = model.MergeRoutes(nil, settings.Routes)
	if err := settings.Validate(); err != nil {
		return settings, &shell.Refusal{
			Message: fmt.Sprintf("the file does not fit the protections that %s has (%s), "+
				"so no setting was changed: %v", stored.Name, kept, err),
			Hint: "compare it with the stored settings: forgeyard env settings " + stored.Name,
		}
	}
	return settings, nil
}

// RemovesAccess reports whether a file sets the access rule to "none".
func RemovesAccess(file servicefile.EnvironmentFile) bool {
	return slices.Contains(file.Removes, string(model.AccessRule))
}

// StatesAccess reports whether a file sets or removes the access rule.
func StatesAccess(file servicefile.EnvironmentFile) bool {
	return file.Settings.Access != nil || RemovesAccess(file)
}

// HostsKeepAccess reports whether any host still enforces an access rule that was lost in a database restore.
func HostsKeepAccess(e model.Environment) bool {
	return slices.ContainsFunc(e.KeptRules, func(k model.KeptRule) bool { return k.Rule == model.AccessRule })
}

// OldPasswordWarning returns a warning if applying the access rule could revert a site's password, and "" otherwise.
// After a restore the hosts still enforce the latest password, but the database has the one from the backup.
func OldPasswordWarning(e model.Environment, rule *model.Access) string {
	stored := e.Settings.Access
	if rule == nil || stored == nil {
		return ""
	}
	usesStoredPassword := rule.PasswordSecret != "" && rule.PasswordSecret == stored.PasswordSecret
	if !HostsKeepAccess(e) || e.PasswordMissing || !usesStoredPassword {
		return ""
	}
	return fmt.Sprintf("this brings back the password of the restored backup; if that has changed since, first run: "+
		"forgeyard secret set %s --env %s", rule.PasswordSecret, e.Name)
}
