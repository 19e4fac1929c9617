// This file relates the owner of a route to its target, and says whether the target can take the route's requests.

package record

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

// RoutesToSQL is an SQL condition that holds if the environment o has a route to the environment $1.
const RoutesToSQL = `(NOT o.deleted AND o.settings ? 'routes'
  AND jsonb_path_exists(o.settings, '$.routes.* ? (@ == $target)', jsonb_build_object('target', $1::text)))`

// RouteOwnersSQL selects the names of the environments that have a route to the environment $1.
const RouteOwnersSQL = `SELECT o.name FROM forge.environments o WHERE ` + RoutesToSQL

// readRouteEnds loads the owners and targets of the routes that concern the environment of a snapshot. It does nothing
// for a snapshot of all environments, which has them already.
func (s *Snapshot) readRouteEnds(batch func(func(*pgx.Batch)) error, name string) error {
	if name == "" || len(s.Environments) == 0 {
		return nil
	}
	for _, other := range slices.Concat(s.routeOwners, s.Environments[0].Settings.RouteTargets()) {
		end, err := readEnvironments(batch, other)
		if err != nil {
			return err
		}
		s.routeEnds = append(s.routeEnds, end.Environments...)
	}
	return nil
}

// RouteEnd returns the owner or target of a route by its name, or nil if it does not exist.
func (s Snapshot) RouteEnd(name string) *Environment {
	for _, list := range [][]*Environment{s.Environments, s.routeEnds} {
		if i := slices.IndexFunc(list, func(e *Environment) bool { return e.Name == name && !e.Deleted }); i >= 0 {
			return list[i]
		}
	}
	return nil
}

// RouteOwners returns the environments that have a route to the named one, sorted by name.
func (s Snapshot) RouteOwners(target string) (owners []*Environment) {
	for _, list := range [][]*Environment{s.Environments, s.routeEnds} {
		for _, e := range list {
			if len(e.Settings.Routes) > 0 && !e.Deleted && slices.Contains(e.Settings.RouteTargets(), target) {
				owners = append(owners, e)
			}
		}
	}
	slices.SortFunc(owners, func(a, b *Environment) int { return strings.Compare(a.Name, b.Name) })
	return owners
}

// PublicSettings returns the settings with the domains at which visitors reach an environment. Those are its own, or
// else those of an environment that routes to it. An owner with the preferred domain comes first.
func (s Snapshot) PublicSettings(e *Environment, preferred string) model.Settings {
	owners := s.RouteOwners(e.Name)
	if len(e.Settings.Domains) > 0 || len(owners) == 0 {
		return e.Settings
	}
	i := slices.IndexFunc(owners, func(o *Environment) bool { return slices.Contains(o.Settings.Domains, preferred) })
	return owners[max(i, 0)].Settings
}

// Selector returns the labels of the hosts that have the environment now, or that its first rollout will choose.
func (e *Environment) Selector() []string {
	if e.Serves() {
		return e.Live.Selector
	}
	return e.Settings.Hosts
}

// HostsWith returns the present and absent hosts that the environment has with the given labels.
func (s Snapshot) HostsWith(e *Environment, labels []string) []string {
	return slices.Concat(s.Place(e, labels))
}

// TargetGap explains which of the given hosts lack a route's target, or returns "" if all of them have it.
func (s Snapshot) TargetGap(target *Environment, hosts []string) string {
	copies := s.HostsWith(target, target.Selector())
	lacking := slices.DeleteFunc(slices.Clone(hosts), func(host string) bool { return slices.Contains(copies, host) })
	if len(lacking) == 0 {
		return ""
	}
	gap := fmt.Sprintf("each host passes the requests to its own copy of %s, and there is none on %s",
		target.Name, Names(lacking))
	if target.HasHome() {
		return fmt.Sprintf("%s, because its data is on %s; run the route's owner only there", gap, target.Home.Host)
	}
	labels := strings.Join(target.Selector(), " ")
	return fmt.Sprintf("%s; add one with: forgeyard host label %s %s", gap, lacking[0], labels)
}

// RouteGaps returns a message for each route of an environment whose target is missing on one of the given hosts.
func (s Snapshot) RouteGaps(owner *Environment, hosts []string) (problems []string) {
	for _, prefix := range slices.Sorted(maps.Keys(owner.Settings.Routes)) {
		if target := s.RouteEnd(owner.Settings.Routes[prefix]); target != nil {
			if gap := s.TargetGap(target, hosts); gap != "" {
				problems = append(problems, fmt.Sprintf("routes: %s: %s", prefix, gap))
			}
		}
	}
	return problems
}

// AnswersHTTP reports whether the proxy can pass an HTTP request to a revision.
func AnswersHTTP(r model.Revision) bool {
	return r.Service.Protocol != model.ProtocolTCP && (r.Kind() == model.HTTP || len(r.Service.Static) > 0)
}

// RouteObstacle explains why deploying a revision to the hosts with the given labels would break a route.
// It returns "" if it would not.
func (s Snapshot) RouteObstacle(e *Environment, revision model.Revision, labels []string) string {
	if len(e.Settings.Routes) > 0 {
		if gaps := s.RouteGaps(e, s.HostsWith(e, labels)); gaps != nil {
			return gaps[0]
		}
	}
	if !AnswersHTTP(revision) && s.RouteOwners(e.Name) != nil {
		return "a route leads to this environment, but this revision does not serve HTTP; see: forgeyard env status " +
			e.Name
	}
	return ""
}
