// This file checks and describes the setting `routes`, on the side of a route's owner and on that of its target.

package api

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"reflect"
	"slices"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// routeEndsSQL is an SQL expression for the settings of the environments that route to $1, and of the targets $2.
// The checks of this file hold for as long as its value stays the same.
const routeEndsSQL = `(SELECT coalesce(jsonb_object_agg(o.name, o.settings), '{}')::text FROM forge.environments o
  WHERE NOT o.deleted AND o.name = ANY ($2::text[]) OR ` + record.RoutesToSQL + `)`

// lockRouteEndsSQL locks the environment $1 and the targets $2. Whoever changes a route or its target thus locks the
// target's row, and the next statement sees what the others have committed.
const lockRouteEndsSQL = `
SELECT FROM forge.environments WHERE name = $1 OR name = ANY ($2::text[]) ORDER BY name FOR NO KEY UPDATE`

// checkRoutes refuses settings with a route that cannot work, or that break another environment's route to this one.
// It returns the value of routeEndsSQL from before the checks.
func (a API) checkRoutes(ctx context.Context, next, stored model.Settings) (ends string, err error) {
	err = a.Store.QueryRow(ctx, `SELECT `+routeEndsSQL, next.Name, next.RouteTargets()).Scan(&ends)
	if unrelated := len(next.Routes) == 0 && ends == "{}"; err != nil || unrelated {
		return ends, err
	}
	if err := a.mayAddRoutes(ctx, next, stored); err != nil {
		return "", err
	}
	if err := mayChangeOwnersRule(ctx, next, stored); err != nil {
		return "", err
	}
	s, err := a.read(ctx, "")
	if err != nil {
		return "", err
	}
	return ends, checkRouteEnds(ctx, s, next, stored)
}

// mayAddRoutes returns an error unless the caller may publish the new targets, and the keepers can obey the routes.
func (a API) mayAddRoutes(ctx context.Context, next, stored model.Settings) error {
	added := addedRoutes(next, stored)
	for _, prefix := range added {
		if target := next.Routes[prefix]; !access.CallerOf(ctx).MayOn(access.EnvManage, target) {
			return access.ErrDenied.Because("routes: %s publishes %s, so it also needs the permission %s for it",
				prefix, target, access.EnvManage)
		}
	}
	return nil
}

// mayChangeOwnersRule returns an error if the caller changes the access rule that protects a target, and may not
// publish that target.
func mayChangeOwnersRule(ctx context.Context, next, stored model.Settings) error {
	if stored.Access == nil || reflect.DeepEqual(stored.Access, next.Access) {
		return nil
	}
	for _, target := range next.RouteTargets() {
		if !access.CallerOf(ctx).MayOn(access.EnvManage, target) {
			return access.ErrDenied.Because("access: the rule also protects %s, which a route leads to, "+
				"so changing it needs the permission %s for that too", target, access.EnvManage)
		}
	}
	return nil
}

func checkRouteEnds(ctx context.Context, s record.Snapshot, next, stored model.Settings) error {
	added := addedRoutes(next, stored)
	changed := &record.Environment{Name: next.Name}
	if e := s.RouteEnd(next.Name); e != nil {
		changed = new(*e)
	}
	changed.Settings = next
	for _, owner := range s.RouteOwners(next.Name) {
		if err := checkAsTarget(ctx, s, owner, changed, stored); err != nil {
			return err
		}
	}
	for _, prefix := range slices.Sorted(maps.Keys(next.Routes)) {
		isNew := slices.Contains(added, prefix)
		if err := checkRoute(s, changed, prefix, isNew, !sameLabels(next.Hosts, stored.Hosts)); err != nil {
			return err
		}
	}
	return nil
}

// addedRoutes returns the paths of the routes that are new, or have a new target.
func addedRoutes(next, stored model.Settings) (added []string) {
	for _, prefix := range slices.Sorted(maps.Keys(next.Routes)) {
		if stored.Routes[prefix] != next.Routes[prefix] {
			added = append(added, prefix)
		}
	}
	return added
}

// checkRoute checks one route of an owner's next settings. A fault that labels or rollouts have caused since the route
// was set is reported elsewhere, and must not block an unrelated change, such as a new access rule.
func checkRoute(s record.Snapshot, owner *record.Environment, prefix string, isNew, movesHosts bool) error {
	name := owner.Settings.Routes[prefix]
	refuse := func(format string, args ...any) *access.Fault {
		return model.ErrRoute.Because("routes: %s: %s", prefix, fmt.Sprintf(format, args...))
	}
	target := s.RouteEnd(name)
	switch {
	case target == nil && !isNew:
		return nil
	case target == nil:
		return refuse("there is no environment %s", name).Hinted("create it first: forgeyard env set FILE")
	case len(target.Settings.Routes) > 0:
		return refuse("%s has routes itself, and routes do not chain", name).
			Hinted("list all routes in the file of the environment that has the domain")
	case owner.Settings.CopyOf != "" && target.Settings.CopyOf == "":
		return refuse("%s is a copy, and must not reach %s, which is not", owner.Name, name).
			Hinted("route to an environment that has copy_of, or write %s: none", prefix)
	case !target.Settings.Public():
		return refuse("%s sets neither `listen` nor `domains`, so its service gets no port", name).
			Hinted("add a line such as listen: private:8000 to its file, and apply that first")
	case isNew && target.Serves() && !record.AnswersHTTP(target.Live.Revision):
		return refuse("the live revision of %s does not serve HTTP", name).
			Hinted("deploy one that does; see: forgeyard env status %s", name)
	case !isNew && !movesHosts:
		return nil
	}
	hosts := s.HostsWith(owner, owner.Settings.Hosts)
	if isNew { // The route applies at once, also on the hosts that the next rollout will give up.
		hosts = append(hosts, s.HostsWith(owner, owner.Selector())...)
	}
	slices.Sort(hosts)
	if gap := s.TargetGap(target, slices.Compact(hosts)); gap != "" {
		return refuse("%s", gap)
	}
	return nil
}

// checkAsTarget checks the next settings of an environment to which the owner has a route.
func checkAsTarget(
	ctx context.Context, s record.Snapshot, owner, target *record.Environment, stored model.Settings,
) error {
	next := target.Settings
	refuse := func(consequence string) error {
		return model.ErrRoute.Because("%s has a route to %s, %s", nameFor(ctx, owner.Name), next.Name, consequence).
			Hinted("remove that route first; see: forgeyard env status %s", next.Name)
	}
	before, after := s.HostsWith(target, stored.Hosts), s.HostsWith(target, next.Hosts)
	abandoned := slices.DeleteFunc(s.HostsWith(owner, owner.Selector()), func(host string) bool {
		return !slices.Contains(before, host) || slices.Contains(after, host)
	})
	switch {
	case len(next.Routes) > 0:
		return refuse("and routes do not chain")
	case !next.Public():
		return refuse("which therefore needs `listen` or `domains`")
	case owner.Settings.CopyOf != "" && next.CopyOf == "":
		return refuse("and a copy may route only to an environment with copy_of")
	case len(abandoned) > 0:
		return refuse("which must therefore stay on " + record.Names(abandoned))
	}
	return nil
}

// errRouteRemains refuses the deletion of a route's target.
func errRouteRemains(ctx context.Context, target, owner string) error {
	return model.ErrRoute.Because("%s has a route to %s, so nothing was deleted", nameFor(ctx, owner), target).
		Hinted("set that path to none in the owner's routes; see: forgeyard env status %s", target)
}

// routes describes the environment's own routes, and those that lead to it.
func (p place) routes() (list []model.Route) {
	for _, owner := range append(p.RouteOwners(p.Name), p.Environment) {
		s := owner.Settings
		for _, prefix := range slices.Sorted(maps.Keys(s.Routes)) {
			if target := s.Routes[prefix]; owner.Name == p.Name || target == p.Name {
				list = append(list, model.Route{
					Owner: owner.Name, Domain: cmp.Or(s.RedirectTo, cmp.Or(s.Domains...)), Path: prefix, Target: target,
					Problem: p.routeProblem(owner, target),
				})
			}
		}
	}
	return list
}

func (p place) routeProblem(owner *record.Environment, name string) string {
	switch target := p.RouteEnd(name); {
	case target == nil:
		return name + " does not exist"
	case target.Served == nil:
		return name + " has not been deployed yet"
	case !target.Serves():
		return name + " is stopped"
	case !record.AnswersHTTP(target.Live.Revision):
		return "the live revision of " + name + " does not serve HTTP"
	default:
		return p.TargetGap(target, p.HostsWith(owner, owner.Selector()))
	}
}
