// This file stores an environment's settings. A request is checked against the stored settings, and is written only if those are still the same.

package api

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/exposure"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/service/servicefile"
)

// maxAttempts limits how often a request is checked again because another one was stored between its checks and its write.
const maxAttempts = 5

// storedSettings holds an environment's settings as they were read.
type storedSettings struct {
	model.Settings
	text    *string // the column's value, or nil if the environment does not exist
	damaged bool    // text cannot be decoded
}

func (s storedSettings) digest() string {
	if s.text == nil {
		return ""
	}
	return digestOf(s.Settings)
}

func digestOf(s model.Settings) string {
	text, _ := json.Marshal(s) // The error is ignored, because settings can always be encoded.
	return fmt.Sprintf("%.16x", sha256.Sum256(text))
}

func (a API) readSettings(ctx context.Context, name string) (s storedSettings, err error) {
	err = a.Store.Batch(ctx, func(b *pgx.Batch) {
		query.Row(b, &s.text, `SELECT (SELECT settings::text FROM forge.environments WHERE name = $1 AND NOT deleted)`, name)
	})
	s.damaged = err == nil && s.text != nil && json.Unmarshal([]byte(*s.text), &s.Settings) != nil
	return s, err
}

// set is like changeSettings for a body that has only the settings. The value "none" removes a protection.
func (a API) set(w http.ResponseWriter, r *http.Request) (int, model.Environment, error) {
	var fields servicefile.JSONFields
	if err := access.ReadJSON(w, r, &fields); err != nil {
		return 0, model.Environment{}, err
	}
	var file servicefile.EnvironmentFile
	body, removes := fields.WithoutNone()
	r.Body, file.Removes = io.NopCloser(bytes.NewReader(body)), removes
	if err := access.ReadJSON(w, r, &file.Settings); err != nil {
		return 0, model.Environment{}, err
	}
	file.KeepNone()
	return a.storeChange(r, file.Settings.Name, model.SettingsChange{
		Settings: file.Settings, Remove: file.Removes, ReplaceAccess: r.URL.Query().Get("replace_access") == "true",
	})
}

// changeSettings replaces the settings, except for the protections that the request omits.
func (a API) changeSettings(w http.ResponseWriter, r *http.Request) (int, model.Environment, error) {
	var in model.SettingsChange
	if err := access.ReadJSON(w, r, &in); err != nil {
		return 0, model.Environment{}, err
	}
	return a.storeChange(r, nameOf(r), in)
}

func (a API) storeChange(r *http.Request, name string, in model.SettingsChange) (int, model.Environment, error) {
	if err := checkChange(in, name); err != nil {
		return 0, model.Environment{}, model.ErrInvalid.Because("%v", err)
	}
	options := settingsOptions{replaceAccess: in.ReplaceAccess, replicated: in.Replicated, dryRun: in.DryRun}
	derive := func(stored storedSettings) (model.Settings, error) { return applyChange(in, stored) }
	return a.storeSettings(r, name, options, derive)
}

func checkChange(in model.SettingsChange, environment string) error {
	if in.Settings.Name != environment {
		return fmt.Errorf("name: the settings describe %.140q, but the request is for %.140q", in.Settings.Name, environment)
	}
	for _, field := range in.Remove {
		if !slices.ContainsFunc(servicefile.Protections(), func(p servicefile.Protection) bool { return p.Field == field }) {
			return fmt.Errorf("remove: %.80q is not a protection, like access or backup", field)
		}
	}
	if in.Replicated && in.Settings.External == nil {
		return errors.New("replicated: the settings lack external")
	}
	return in.Settings.Validate()
}

// applyChange returns the settings that result from a change.
func applyChange(in model.SettingsChange, stored storedSettings) (model.Settings, error) {
	next := in.Settings
	if stored.damaged && in.Expect != nil {
		return next, model.ErrState.Because("the stored settings of %s cannot be read", next.Name).
			Hinted("replace them with forgeyard env set")
	}
	// In damaged settings, the fields that can still be decoded are kept. Validate refuses a half-decoded protection.
	for _, p := range servicefile.Protections() {
		if p.IsLost(stored.Settings, in.Settings) && !slices.Contains(in.Remove, p.Field) {
			p.Copy(&next, stored.Settings)
		}
	}
	next.Routes = model.MergeRoutes(nil, next.Routes)
	// A request whose answer was lost finds its own result when it is repeated.
	if now := stored.digest(); in.Expect != nil && *in.Expect != now && digestOf(next) != now {
		return next, errSettingsChanged(next.Name)
	}
	if err := next.Validate(); err != nil && stored.damaged {
		return next, model.ErrInvalid.Because("a stored protection of %s cannot be kept: %v", next.Name, err).
			Hinted("write it into the file, or set it to none there")
	} else if err != nil {
		return next, errUnfit(next.Name, err)
	}
	return next, nil
}

func errUnfit(environment string, cause error) error {
	return model.ErrInvalid.Because("the settings do not fit the protections that %s has: %v", environment, cause).
		Hinted("compare them with the stored settings: forgeyard env settings %s", environment)
}

func errSettingsChanged(environment string) error {
	return model.ErrSettingsChanged.Because("somebody else has changed the settings of %s meanwhile, so yours were not stored", environment).
		Hinted("take their change into your file before you try again; see: forgeyard env settings %s", environment)
}

// setSQL stores the settings $5 if the environment still has the settings $4, or still does not exist if that is NULL.
// The other ends of its routes must still be as in $6.
const setSQL = `
INSERT INTO forge.environments AS e (name, settings, set_by) SELECT $1::text, $5::jsonb, $3::text
 WHERE ` + routeEndsSQL + ` = $6
ON CONFLICT (name) DO UPDATE SET settings = $5, set_by = $3, set_at = coordination.clock(), deleted = false
 WHERE CASE WHEN e.deleted THEN $4::text IS NULL ELSE e.settings = $4::text::jsonb AND e.settings <> $5 END`

const hasSettingsSQL = `
SELECT EXISTS (SELECT FROM forge.environments WHERE name = $1 AND settings = $2 AND NOT deleted)`

// settingsOptions holds the fields of a model.SettingsChange that say how it is stored.
type settingsOptions struct{ replaceAccess, replicated, dryRun bool }

// storeSettings stores the settings that derive computes from the stored ones, and describes the environment.
func (a API) storeSettings(
	r *http.Request, name string, options settingsOptions, derive derivation,
) (int, model.Environment, error) {
	ctx := r.Context()
	if err := a.swapSettings(ctx, name, caller(r), options, derive); err != nil {
		return 0, model.Environment{}, err
	}
	a.Bus.Notify(events.Rollouts)
	if options.replaceAccess && !options.dryRun {
		if _, _, err := a.replaceKept(ctx, name, model.AccessRule); err != nil {
			return 0, model.Environment{}, err
		}
	}
	status, doc, err := a.environment(ctx, name)
	if err == nil {
		doc.MissingBackupSources, err = a.missingBackupSources(ctx, doc.Settings.Rollout)
	}
	return status, doc, err
}

// A derivation computes an environment's next settings. It may be called several times.
type derivation func(storedSettings) (model.Settings, error)

func (a API) swapSettings(ctx context.Context, name, by string, options settingsOptions, derive derivation) error {
	detail := ""
	if options.dryRun {
		detail = "dry run"
	} else if options.replicated {
		detail = "replicated"
	}
	access.Describe(ctx, "environment/"+name, detail)
	for range maxAttempts {
		stored, err := a.readSettings(ctx, name)
		if err != nil {
			return err
		}
		next, err := derive(stored)
		if err != nil {
			return err
		}
		if err := a.checkSettings(ctx, next, stored.Settings, options); err != nil {
			return err
		}
		if err := a.keepBackupOfDatabaseElsewhere(ctx, &next, stored.Settings); err != nil {
			return err
		}
		routeEnds, err := a.checkRoutes(ctx, next, stored.Settings)
		if err != nil {
			return err
		}
		change := exposure.Change{Environment: name, Settings: &next}
		if options.dryRun {
			return refuseLeak(ctx, a.batch(ctx), change)
		}
		var done bool
		err = a.storeUnlessLeaking(ctx, change, func(b *pgx.Batch) {
			b.Queue(lockRouteEndsSQL, name, next.RouteTargets())
			b.Queue(setSQL, name, next.RouteTargets(), by, stored.text, next, routeEnds)
			query.Row(b, &done, hasSettingsSQL, name, next)
		})
		if query.State(err) == uniqueViolation {
			return model.ErrDomain.Because("another environment has just taken one of the domains").Hinted("see: forgeyard domain list")
		}
		if err != nil || done {
			return err
		}
	}
	return errSettingsChanged(name)
}

// checkSettings returns an error unless the fleet supports the settings, and the caller may store them.
func (a API) checkSettings(ctx context.Context, settings, stored model.Settings, options settingsOptions) error {
	if err := a.available(); err != nil {
		return err
	}
	if err := a.maySet(ctx, settings); err != nil {
		return err
	}
	if err := a.checkPreviewSettings(ctx, settings, stored); err != nil {
		return err
	}
	if err := a.checkDomains(ctx, settings); err != nil {
		return err
	}
	if err := a.checkDataSettings(ctx, settings, options); err != nil {
		return err
	}
	return a.checkBackupFirst(ctx, settings.Rollout, stored.Rollout)
}
