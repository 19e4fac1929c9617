// This file has the routes of an environment's variables, and lists them with their sources.

package api

import (
	"context"
	"maps"
	"net/http"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func (a API) variableRoutes(environment string) []access.Route {
	return []access.Route{
		{
			Method: http.MethodGet, Pattern: environment + "/variables", Permission: access.EnvRead, Handler: access.JSON(a.listVariables),
			Doc: &access.Doc{Summary: "List an environment's variables and their sources", Response: access.JSONOf[model.VariableList]()},
		},
		{
			Method: http.MethodPost, Pattern: environment + "/variables", Permission: access.EnvDeploy, Activity: access.Deployment,
			Audit: "env.variables", Handler: access.JSON(a.changeVariables),
			Doc: &access.Doc{
				Summary: "Change variables, and restart the live release with them",
				Request: access.JSONOf[model.VariableRequest](), Response: access.JSONOf[model.VariableChange](),
				Parameters: []access.Parameter{access.Header(access.IdempotencyHeader, "A repeated request with this key returns the first rollout.")},
			},
		},
	}
}

// findForVariables reads the named environment for a request about its variables. An unknown name is normally an
// error, since it is probably a typo. But if the project has no environments yet, it returns a placeholder marked
// Deleted. That allows variables to be set before `forgeyard ship` creates and deploys the first environment.
func (a API) findForVariables(ctx context.Context, name string) (place, error) {
	if err := model.CheckName(name); err != nil {
		return place{}, err
	}
	s, err := a.read(ctx, name)
	if err != nil {
		return place{}, err
	}
	e := &record.Environment{Name: name, Deleted: true, Settings: model.Settings{Name: name}}
	if len(s.Environments) > 0 {
		if !s.Environments[0].Deleted {
			return place{s.Environments[0], s}, nil
		}
		e.Newest = s.Environments[0].Newest
	}
	var hasOthers bool
	err = a.Store.Batch(ctx, func(b *pgx.Batch) {
		query.Row(b, &e.Variables, `SELECT coalesce((SELECT variables FROM forge.variables WHERE environment = $1), '{}')`, name)
		query.Row(b, &hasOthers, `SELECT EXISTS (SELECT FROM forge.environments WHERE split_part(name, '/', 1) = $1 AND NOT deleted)`, e.Settings.Project())
	})
	if err == nil && hasOthers && len(e.Variables) == 0 {
		err = model.ErrNoEnvironment.Because("no environment %s", name).Hinted("check its spelling, or create it first: forgeyard env set FILE")
	}
	return place{e, s}, err
}

func (a API) listVariables(_ http.ResponseWriter, r *http.Request) (int, model.VariableList, error) {
	list := model.VariableList{Meta: meta("VariableList")}
	p, err := a.findForVariables(r.Context(), nameOf(r))
	if err != nil {
		return 0, list, err
	}
	if p.Deleted && len(p.Variables) == 0 {
		return 0, list, model.ErrNoEnvironment.Because("no environment %s", p.Name)
	}
	newer, err := a.newerSecrets(r.Context(), p)
	if err != nil {
		return 0, list, err
	}
	list.Variables = p.variables(newer)
	var named model.Revision
	for _, v := range list.Variables {
		if v.Secret {
			named.Service.Secrets = append(named.Service.Secrets, v.Name)
		}
	}
	versions, err := a.newestSecrets(r.Context(), p.Name, named)
	for i, v := range list.Variables {
		list.Variables[i].Version = versions[v.Name]
	}
	return http.StatusOK, list, err
}

// variables compares the variables of the next deployment with those that are live.
func (p place) variables(newerSecrets []string) []model.Variable {
	var files model.Revision
	var live map[string]model.Variable
	if p.Served != nil {
		files = p.Served.Overlay.Remove(p.Served.Revision)
	}
	if p.Serves() {
		live = describeVariables(files, p.Live.Overlay.Variables)
	}
	files.Env = p.Settings.Env
	all := describeVariables(files, p.Variables)
	for name, v := range live {
		if _, stays := all[name]; !stays {
			v.Removed = true
			all[name] = v
		}
	}
	list := []model.Variable{}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		v := all[name]
		running, runs := live[name]
		v.Pending = !runs || running.Value != v.Value || running.Secret != v.Secret || slices.Contains(newerSecrets, name)
		list = append(list, v)
	}
	return list
}

func describeVariables(files model.Revision, own record.Variables) map[string]model.Variable {
	all := map[string]model.Variable{}
	add := func(v model.Variable) {
		v.Overrides = all[v.Name].Source
		all[v.Name] = v
	}
	for name, value := range files.Env {
		add(model.Variable{Name: name, Value: value, Source: model.FromSettings})
	}
	for _, name := range files.Service.Secrets {
		add(model.Variable{Name: name, Secret: true, Source: model.FromService})
	}
	for name, v := range own {
		add(model.Variable{Name: name, Value: v.Value, Secret: v.Secret, Source: model.FromCommand})
	}
	for name, value := range files.UsedVariables() {
		if !all[name].Secret { // On a host, a secret overrides a plain variable of the same name.
			add(model.Variable{Name: name, Value: value, Source: model.FromSettings})
		}
	}
	return all
}
