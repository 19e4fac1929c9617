// This file decides when `forgeyard ship --settings` adds and removes an environment's protections, such as an access rule. A new protection
// takes effect before the new version is deployed. A protection is removed only after the new version has passed its watch period.

package servicecmd

import (
	"context"
	"slices"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

// protectedSettings returns the settings from the file, plus any protective settings of the existing
// environment that the file omits. The environment may be nil.
func (s *shipper) protectedSettings(existing *model.Environment) (model.Settings, error) {
	if existing == nil {
		return s.fromFile.Settings, nil
	}
	return withProtections(s.fromFile.Settings, existing.Settings, slices.Concat(missingProtections(*s.fromFile, *existing)))
}

// announceProtections handles protective settings, such as an access rule, that the environment has but the settings
// file lacks. It tells the user which are kept and which will be removed, and reports whether any will be removed.
func (s *shipper) announceProtections(existing model.Environment) (removes bool) {
	omitted, removed := missingProtections(*s.fromFile, existing)
	s.noteKept(omitted)
	if len(removed) > 0 {
		s.progress("keeping %s until this version has passed its watch", fieldsOf(removed))
	}
	return len(removed) > 0
}

// awaitAccess waits until the hosts have confirmed the stored access rule. The text in `change` describes the change in error messages.
func (s *shipper) awaitAccess(ctx context.Context, change string) error {
	var absent uint
	if s.absent != nil {
		absent = uint(*s.absent)
	}
	e, err := s.awaitConfirmation(ctx, s.environment, change, absent, awaitingRules)
	s.warnOfKeptRules(e)
	if e.PasswordMissing {
		s.Note("warning: the site's password is missing, so no password is accepted until you store it: forgeyard secret set %s --env %s",
			e.Settings.Access.PasswordSecret, e.Name)
	}
	return err
}

// removeProtections removes the protective settings that the environment's file sets to "none". If someone else changed
// the environment during the rollout, the file may be outdated. In that case it removes nothing and returns an error.
func (s *shipper) removeProtections(ctx context.Context) error {
	var e model.Environment
	if err := s.persist(ctx, func() (err error) { e, err = s.readEnvironment(ctx); return err }); err != nil {
		return err
	}
	if _, removed := missingProtections(*s.fromFile, e); len(removed) > 0 {
		if e.Live == nil || e.Live.Version != s.version || len(changedFields(s.applied, e.Settings)) > 0 {
			return model.ErrState.Because("%s went live, but %s was changed meanwhile, so these settings were not removed: %s",
				s.version, e.Name, fieldsOf(removed)).
				Hinted("see: forgeyard env settings %s", e.Name)
		}
		for _, p := range removed {
			p.Copy(&e.Settings, model.Settings{})
		}
		change := model.SettingsChange{Settings: e.Settings, Remove: fieldList(removed), ReplaceAccess: removesAccess(*s.fromFile)}
		if err := s.persist(ctx, func() error { _, err := s.changeSettings(ctx, e, change, e.Settings); return err }); err != nil {
			return err
		}
		for _, p := range removed {
			s.Note("removed %s from %s, so %s", p.Field, e.Name, p.Loss)
		}
	}
	if !removesAccess(*s.fromFile) {
		return nil
	}
	return s.awaitAccess(ctx, "the version is live. The removal of the access rule")
}
