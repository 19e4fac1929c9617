// This file applies a change of an environment's variables by restarting the live revision with the
// new values. If no restart is needed, it only stores the change.

package api

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/oklog/ulid/v2"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/internal/masking"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/internal/vault"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// variablesOvertaken is the SQLSTATE that forge.lock_variables raises if the environment has changed since it was read.
const variablesOvertaken = "FY610"

// variableEdit handles one request for a change of variables.
type variableEdit struct {
	api              API
	in               model.VariableRequest
	by, key, summary string

	place    place
	secrets  vault.Write
	versions map[string]int64 // the versions of the secrets that the request names
	warnings []string
}

func (a API) changeVariables(w http.ResponseWriter, r *http.Request) (_ int, doc model.VariableChange, err error) {
	ctx, e := r.Context(), variableEdit{api: a, by: caller(r)}
	if err := access.ReadJSON(w, r, &e.in); errors.Is(err, access.ErrBadRequest) { // The decoder's error may quote a secret.
		return 0, doc, access.ErrBadRequest.Because("the body is not the expected JSON document").Hinted("its fields are in /v1/openapi.json")
	} else if err != nil {
		return 0, doc, err
	}
	if err := e.in.Validate(); err != nil {
		return 0, doc, err
	}
	if e.key, err = access.IdempotencyKey(r); err != nil {
		return 0, doc, err
	}
	if err := a.available(); err != nil {
		return 0, doc, err
	}
	doc = model.VariableChange{Meta: meta("VariableChange"), Environment: nameOf(r), Outcome: model.VariablesRollingOut}
	access.Describe(ctx, "environment/"+doc.Environment, strings.Join(e.in.Names(), ", "))
	e.summary = fmt.Sprintf("variables %x", sha256.Sum256(fmt.Appendf(nil, "%q %q %q %q", doc.Environment, e.in.Set, e.in.SecretNames(), e.in.Unset)))
	if e.in.DryRun {
		access.Describe(ctx, "environment/"+doc.Environment, "dry run of "+strings.Join(e.in.Names(), ", "))
		err := e.dryRun(ctx, doc.Environment)
		doc.Outcome, doc.Warnings = model.VariablesChecked, e.warnings
		return http.StatusOK, doc, err
	}
	if earlier, found, err := a.repeated(ctx, e.by, e.key, e.summary); found || err != nil {
		doc.Rollout = &earlier
		return http.StatusOK, doc, err
	}
	if err := e.check(ctx, doc.Environment); err != nil {
		return 0, doc, err
	}
	if err := e.place.refuseBusy(e.in.EndWatch); err != nil {
		return 0, doc, err
	}
	if err := e.prepareSecrets(ctx); err != nil {
		return 0, doc, err
	}
	doc.Warnings = e.warnings
	switch {
	case !e.place.Serves():
		doc.Outcome = model.VariablesStored
	case e.isLive():
		doc.Outcome = model.VariablesLive
	default:
		rollout, err := e.rollOut(ctx)
		doc.Rollout = &rollout
		return http.StatusCreated, doc, err
	}
	update := record.VariableUpdate{Variables: e.place.Variables.With(e.in), Accept: e.secrets.Proposals(), By: e.by}
	return http.StatusOK, doc, e.commit(ctx, func(b *pgx.Batch) { update.Queue(b, doc.Environment) })
}

// check loads the named environment, and returns an error if the requested change of variables is not allowed there.
func (e *variableEdit) check(ctx context.Context, name string) (err error) {
	if e.place, err = e.api.findForVariables(ctx, name); err != nil {
		return err
	}
	if err := e.place.checkMayChangeVariables(access.CallerOf(ctx)); err != nil {
		return err
	}
	if err := e.place.checkSecretVariables(access.CallerOf(ctx), e.in); err != nil {
		return err
	}
	if e.warnings, err = e.place.checkVariables(e.in); err != nil {
		return err
	}
	if err := e.refuseHidingSecrets(ctx); err != nil {
		return err
	}
	if e.place.Deleted {
		e.warnings = append(e.warnings, fmt.Sprintf("the fleet has no environment %s yet; check its spelling", name))
	}
	return e.place.refuseHold()
}

// dryRun returns the error with which the request would be refused. A rollout in progress is none, because clients
// wait for its end.
func (e *variableEdit) dryRun(ctx context.Context, name string) error {
	if err := e.check(ctx, name); err != nil {
		return err
	}
	if err := e.prepareSecrets(ctx); err != nil || !e.place.Serves() || e.isLive() {
		return err
	}
	live, err := e.readLive(ctx)
	if err != nil {
		return err
	}
	return e.refuseLoss(ctx, live)
}

// readLive returns the live revision with its list of files, which the one in e.place lacks.
func (e *variableEdit) readLive(ctx context.Context) (live model.Revision, err error) {
	const sql = `SELECT ` + record.RevisionSQL + ` - 'addresses' FROM forge.rollouts r WHERE id = $1`
	err = e.api.Store.Batch(ctx, func(b *pgx.Batch) { query.Row(b, &live, sql, e.place.Live.ID) })
	return live, err
}

// refuseHidingSecrets refuses a new plain variable that has the name of a stored secret. No release may name the secret
// yet, but the one that does would not get it.
func (e *variableEdit) refuseHidingSecrets(ctx context.Context) error {
	var names []string
	for name := range e.in.Set {
		_, exists := e.place.Variables[name]
		if !exists && !e.place.keepsFromService(name) {
			names = append(names, name)
		}
	}
	stored, err := e.api.newestSecrets(ctx, e.place.Name, model.Revision{Service: model.Service{Secrets: names}})
	if err != nil || len(stored) == 0 {
		return err
	}
	hidden := slices.Sorted(maps.Keys(stored))
	return model.ErrInvalid.
		Because("%s is stored as a secret, which a plain value would hide", strings.Join(hidden, ", ")).
		Hinted("%s; if nothing needs the secret: forgeyard secret remove %s --env %s",
			record.HiddenSecretsAdvice(e.place.Name, hidden), strings.Join(hidden, " "), e.place.Name)
}

// prepareSecrets encrypts the new values, and finds the version of each secret that the request names.
func (e *variableEdit) prepareSecrets(ctx context.Context) (err error) {
	p := e.place
	if len(e.in.Secrets) > 0 {
		if e.api.Vault == nil {
			return vault.ErrNoKey
		}
		if e.secrets, err = e.api.Vault.Prepare(ctx, vault.Scope{Kind: vault.Environment, Name: p.Name}, e.in.Secrets, e.by); err != nil {
			return err
		}
	}
	named := model.Revision{Service: model.Service{Secrets: e.in.SecretNames()}}
	for _, name := range e.in.Unset {
		if v, set := p.Variables[name]; set && !v.Secret && p.Serves() && slices.Contains(p.Live.Overlay.FileSecrets, name) {
			named.Service.Secrets = append(named.Service.Secrets, name) // The secret applies again, because the plain variable that overrode it is being unset.
		}
	}
	if e.versions, err = e.api.newestSecrets(ctx, p.Name, named); err != nil {
		return err
	}
	for _, proposal := range e.secrets.Proposals() {
		e.versions[proposal.Name] = proposal.Version
	}
	for _, name := range e.in.StoredSecrets {
		if e.versions[name] == 0 {
			return access.ErrNotFound.Because("%s has no stored secret %s", p.Name, name).Hinted("run: forgeyard env var set %s --secret %s", p.Name, name)
		}
	}
	if p.Serves() {
		named.Stored.Versions = e.versions
		present, _ := p.Place(p.Environment, p.Live.Selector)
		_, hidden := e.api.missingSecrets(ctx, p, named, present)
		e.warnings = append(e.warnings, hidden...)
	}
	e.warnings = append(e.warnings, masking.Warnings(e.in.Secrets)...)
	return nil
}

// isLive reports whether the running service already has the requested variables and secret versions, so that no restart is needed.
func (e *variableEdit) isLive() bool {
	live := e.place.Live
	for name, version := range e.versions {
		if live.Revision.Stored.Versions[name] != version {
			return false
		}
	}
	return maps.Equal(live.Overlay.Variables, live.Overlay.Variables.With(e.in))
}

// rollOut requests a restart that applies the changed variables. The restart keeps the live revision's
// hosts, image and secret versions, so other pending changes do not take effect with it.
func (e *variableEdit) rollOut(ctx context.Context) (model.Rollout, error) {
	p := e.place
	live, err := e.readLive(ctx)
	if err != nil {
		return model.Rollout{}, err
	}
	if err := e.refuseLoss(ctx, live); err != nil {
		return model.Rollout{}, err
	}
	revision, overlay := p.Live.Overlay.Variables.With(e.in).Over(p.Live.Overlay.Remove(live))
	change := record.VariableChange{
		Names: e.in.Names(), Base: p.Live.ID, Before: p.Variables, After: p.Variables.With(e.in),
		Versions: map[string]int64{}, Proposals: e.secrets.Proposals(),
	}
	for _, name := range revision.Service.Secrets {
		if version := cmp.Or(e.versions[name], live.Stored.Versions[name]); version != 0 {
			change.Versions[name] = version
		}
	}
	request := record.Request{
		ID: ulid.Make().String(), Environment: p.Name, Action: model.Restart, Revision: &revision, Overlay: overlay, VariableChange: &change,
		Selector: p.Live.Selector, Policy: p.Settings.Rollout, By: e.by, Key: e.key, Summary: e.summary,
	}
	request.Policy.Absent = *cmp.Or(e.in.Absent, &request.Policy.Absent)
	if err := e.commit(ctx, request.Queue); err != nil {
		return model.Rollout{}, err
	}
	e.api.Bus.Notify(events.Rollouts)
	return e.api.rollout(ctx, request.ID)
}

// refuseLoss refuses a restart that would delete the files in a VOLUME of the image, unless the request sets
// DiscardUnkept. It needs two sources to find such volumes. The hosts' reports cover images from a registry, which
// only hosts can inspect. The release's own image covers the service's named processes, which the reports omit.
func (e *variableEdit) refuseLoss(ctx context.Context, live model.Revision) error {
	if e.in.DiscardUnkept {
		return nil
	}
	for _, h := range e.place.hostStatuses(nil) {
		if h.Unkept != "" {
			return model.ErrUnkept.Because("%s", model.UnkeptLoss(e.place.Name, h.Unkept))
		}
	}
	if declared := e.api.Releases.ImageVolumes(ctx, live); live.Service.HasProcess() && live.Service.LosesData(declared) {
		return model.ErrUnkept.Because("%s", model.UnkeptLoss(e.place.Name, live.Service.UnkeptVolumes(declared)))
	}
	return nil
}

// commit stores the proposed secrets, and runs the SQL statements queued by fill(). It stores nothing
// if the environment has changed since it was read.
func (e *variableEdit) commit(ctx context.Context, fill func(*pgx.Batch)) error {
	err := e.api.Store.Batch(ctx, func(b *pgx.Batch) {
		b.Queue(`SELECT forge.lock_variables($1, $2, $3)`, e.place.Name, e.place.LastOrdinal(), e.place.Variables)
		if len(e.secrets.Changed) > 0 {
			e.secrets.QueueProposed(b)
		}
		fill(b)
	})
	switch {
	case query.State(err) == variablesOvertaken || vault.Overtaken(err):
		return model.ErrBusy
	case len(e.secrets.Changed) > 0:
		return e.api.Vault.Explain(ctx, err)
	}
	return err
}
