// This file stores the requests that refill and delete a staging copy.

package api

import (
	"context"
	"net/http"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/copies"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

// maxCopies limits the environments of one staging copy.
const maxCopies = 32

func (a API) refillRoutes(environment string) []access.Route {
	doc := access.JSONOf[model.StagingCopy]()
	return []access.Route{{
		Method: http.MethodGet, Pattern: environment + "/copy", Permission: access.EnvRead,
		Handler: access.JSON(a.showCopy),
		Doc:     &access.Doc{Summary: "The progress of a staging copy's last refill or deletion", Response: doc},
	}, {
		Method: http.MethodPost, Pattern: environment + "/copy/refill", Permission: access.EnvExec,
		Activity: access.Deployment, Audit: "env.refill", Handler: access.JSON(a.refill),
		Doc: &access.Doc{
			Summary: "Give a staging copy the versions and the data of its originals",
			Request: access.JSONOf[model.RefillRequest](), Response: doc,
		},
	}, {
		Method: http.MethodPost, Pattern: environment + "/copy/delete", Permission: access.EnvManage,
		Activity: access.Deployment, Audit: "env.delete", Handler: access.JSON(a.deleteCopy),
		Doc: &access.Doc{
			Summary: "Stop and delete the environments of a staging copy",
			Request: access.JSONOf[model.CopyDeletion](), Response: doc,
		},
	}}
}

func (a API) showCopy(_ http.ResponseWriter, r *http.Request) (int, model.StagingCopy, error) {
	var rows []copies.Copy
	name := store.Text(nameOf(r), 130)
	err := a.Store.Batch(r.Context(), func(b *pgx.Batch) { copies.Queue(b, &rows, name) })
	status := append(rows, copies.Copy{Name: name})[0].Status()
	return http.StatusOK, model.StagingCopy{Meta: meta("StagingCopy"), CopyStatus: status}, err
}

// readStaging checks the names of a request, and that the caller has the permissions for each. The result has the
// originals of those that exist.
func (a API) readStaging(
	r *http.Request, names []string, needs ...access.Permission,
) (w copies.Wanted, s record.Snapshot, err error) {
	access.Describe(r.Context(), "environment/"+store.Text(nameOf(r), 130), store.Text(strings.Join(names, " "), 1000))
	distinct := slices.Compact(slices.Sorted(slices.Values(names)))
	if len(names) == 0 || len(names) > maxCopies || len(distinct) < len(names) || names[len(names)-1] != nameOf(r) {
		return w, s, model.ErrInvalid.Because("copies: name up to %d environments, each once, and %.130s last",
			maxCopies, nameOf(r))
	}
	if err := cluster.RequireFeature(a.View().View, fsm.Feature14, "a staging copy"); err != nil {
		return w, s, err
	}
	if err := a.available(); err != nil {
		return w, s, err
	}
	if s, err = a.read(r.Context(), ""); err != nil {
		return w, s, err
	}
	w = copies.Wanted{By: caller(r), At: s.Now.UTC(), Members: names, Originals: map[string]string{}}
	for _, name := range names {
		if err := requireOn(r.Context(), name, needs...); err != nil {
			return w, s, err
		}
		if e := copies.Find(s, name); e != nil && (e.Settings.CopyOf == "" || e.Settings.Preview != nil) {
			return w, s, model.ErrState.Because("%s is not a staging copy, so nothing was changed", name)
		} else if e != nil {
			w.Originals[name] = e.Settings.CopyOf
		}
	}
	return w, s, nil
}

// requireOn makes up for the coordinator, which takes the steps with all permissions.
func requireOn(ctx context.Context, environment string, needs ...access.Permission) error {
	for _, permission := range needs {
		if !access.CallerOf(ctx).MayOn(permission, environment) {
			return access.ErrDenied.Because("this also needs the permission %s for %.130s", permission, environment)
		}
	}
	return nil
}

func (a API) refill(w http.ResponseWriter, r *http.Request) (int, model.StagingCopy, error) {
	var in model.RefillRequest
	err := access.ReadJSON(w, r, &in)
	if err == nil {
		err = a.storeRefill(r, in)
	}
	if err != nil {
		return 0, model.StagingCopy{}, err
	}
	return a.showCopy(w, r)
}

func (a API) storeRefill(r *http.Request, in model.RefillRequest) error {
	ctx, names := r.Context(), []string{}
	for _, c := range in.Copies {
		names = append(names, c.Name)
	}
	wanted, s, err := a.readStaging(r, names, access.EnvExec, access.EnvDeploy)
	if err != nil {
		return err
	}
	variables := map[string]record.Variables{}
	for _, c := range in.Copies {
		if wanted.Originals[c.Name] == "" {
			return model.ErrNoEnvironment.Because("no environment %.130s", c.Name)
		}
		if err := requireOn(ctx, wanted.Originals[c.Name], access.EnvRead); err != nil {
			return err
		}
		edit := variableEdit{api: a, in: model.VariableRequest{Set: c.Set, StoredSecrets: c.StoredSecrets}}
		if len(edit.in.Names()) == 0 {
			continue
		}
		if err = edit.in.Validate(); err == nil {
			err = edit.check(ctx, c.Name)
		}
		if err != nil {
			return err
		}
		variables[c.Name] = edit.place.Variables.With(edit.in)
	}
	if wanted.Steps, err = (copies.Refill{RefillRequest: in, Fleet: s}).Steps(); err != nil {
		return err
	}
	for _, step := range wanted.Steps {
		if step.Kind == copies.Restore && err == nil {
			err = requireOn(ctx, wanted.Originals[step.Environment], access.EnvExec)
		}
	}
	if err != nil {
		return err
	}
	return a.storeStaging(ctx, wanted, variables)
}

func (a API) deleteCopy(w http.ResponseWriter, r *http.Request) (int, model.StagingCopy, error) {
	var in model.CopyDeletion
	if err := access.ReadJSON(w, r, &in); err != nil {
		return 0, model.StagingCopy{}, err
	}
	wanted, _, err := a.readStaging(r, in.Copies, access.EnvManage, access.EnvDeploy)
	if err == nil && len(wanted.Originals) > 0 {
		if wanted.Deletes, err = true, a.refuseRoutesTo(r.Context(), in.Copies); err == nil {
			err = a.storeStaging(r.Context(), wanted, nil)
		}
	}
	if err != nil {
		return 0, model.StagingCopy{}, err
	}
	return a.showCopy(w, r)
}

// refuseRoutesTo returns an error if a route leads to one of the environments, unless its owner is deleted earlier.
func (a API) refuseRoutesTo(ctx context.Context, names []string) error {
	for i, name := range names {
		var owners []string
		err := a.Store.Batch(ctx, func(b *pgx.Batch) { query.Column(b, &owners, record.RouteOwnersSQL, name) })
		if err != nil {
			return err
		}
		for _, owner := range owners {
			if !slices.Contains(names[i:], owner) {
				return errRouteRemains(ctx, name, owner)
			}
		}
	}
	return nil
}

// storeStaging replaces the last request, whose remaining steps are then not taken.
func (a API) storeStaging(ctx context.Context, w copies.Wanted, variables map[string]record.Variables) error {
	const storeSQL = `
INSERT INTO forge.copies AS c (name, wanted) VALUES ($1, $2::jsonb || '{"serial": 1}') ON CONFLICT (name)
  DO UPDATE SET wanted = $2::jsonb || jsonb_build_object('serial', (c.wanted->>'serial')::bigint + 1)`
	defer a.Bus.Notify(events.Rollouts)
	return a.Store.Batch(ctx, func(b *pgx.Batch) {
		for name, v := range variables {
			record.VariableUpdate{Variables: v}.Queue(b, name)
		}
		b.Queue(storeSQL, w.Members[len(w.Members)-1], w)
	})
}
