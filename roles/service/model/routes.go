// This file defines the setting `routes`, which sends some paths of an environment's domains to other environments.
// The environment with the domains is the route's owner, and the other one is its target.

package model

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/transport/lazyregexp"
)

// NoRoute takes the place of a target to remove the route of that path. It is never stored.
const NoRoute = "none"

const maxRoutes, maxRoutePath = 32, 200

// routePath matches whole segments that need no escaping, so that a path has only one plain spelling.
var routePath = lazyregexp.New(`^(/[A-Za-z0-9._~@+:=,-]+)+/?$`)

// reservedPaths are answered by the proxy itself, for certificate authorities and load balancers.
var reservedPaths = []string{"/.well-known/acme-challenge", path.Dir(ReadyPath)}

// Route describes one route, for its owner and for its target.
type Route struct {
	Owner  string `json:"owner"`
	Domain string `json:"domain"` // the owner's main domain
	Path   string `json:"path"`
	Target string `json:"target"`
	// Problem says why the route's requests get the status 503, on some hosts or on all.
	Problem string `json:"problem,omitempty"`
}

// MergeRoutes returns the routes that result if the given ones are applied to the stored ones. A stored route stays
// unless its path is given, with another target or with NoRoute.
func MergeRoutes(stored, given map[string]string) map[string]string {
	merged := map[string]string{}
	maps.Copy(merged, stored)
	for prefix := range given {
		bare := strings.TrimSuffix(prefix, "/")
		delete(merged, bare)
		delete(merged, bare+"/")
	}
	maps.Copy(merged, given)
	maps.DeleteFunc(merged, func(_, target string) bool { return target == NoRoute })
	if len(merged) == 0 {
		return nil
	}
	return merged
}

// RouteTargets returns the sorted names of the environments to which the routes lead.
func (s Settings) RouteTargets() []string {
	return slices.Compact(slices.Sorted(maps.Values(MergeRoutes(nil, s.Routes))))
}

func (s Settings) checkRoutes() error {
	if len(s.Routes) > maxRoutes {
		return fmt.Errorf("routes: %d paths; the limit is %d", len(s.Routes), maxRoutes)
	}
	for _, prefix := range names(s.Routes) {
		if err := s.checkRoute(prefix, s.Routes[prefix]); err != nil {
			return fmt.Errorf("routes: %w", err)
		}
	}
	if len(s.RouteTargets()) > 0 && len(s.Domains) == 0 {
		return errors.New("routes: they divide the environment's domains, and it has none; " +
			"add domains, or write routes: none")
	}
	return nil
}

func (s Settings) checkRoute(prefix, target string) error {
	if prefix == "/" {
		return errors.New("/ would leave no path to this environment; give its domains to the other one instead")
	}
	if err := checkPathPrefix(prefix); err != nil {
		return err
	}
	bare := strings.TrimSuffix(prefix, "/")
	_, twice := s.Routes[bare]
	reserved := slices.IndexFunc(reservedPaths, func(own string) bool { return overlap(bare, own) })
	switch {
	case twice && bare != prefix:
		return fmt.Errorf("%s and %s are the same path; remove one", bare, prefix)
	case strings.Contains(prefix, "/:") && target != NoRoute:
		before, _, _ := strings.Cut(prefix, "/:")
		return fmt.Errorf("%s has a placeholder, which would match only itself; a route includes all paths below it, "+
			"so name the part before the placeholder, such as %s", prefix, cmp.Or(before, "/api"))
	case reserved >= 0:
		return fmt.Errorf("%s overlaps %s, which the proxy answers itself; name a path beside it",
			prefix, reservedPaths[reserved])
	case target == s.Name:
		return fmt.Errorf("%s leads to this environment itself, which gets every path without a route. "+
			"To keep a path from single_page, list it under proxy.single_page_except in service.yaml", prefix)
	case target != NoRoute && !environmentName.MatchString(target):
		return fmt.Errorf("the target of %s, %.140q, is not PROJECT/NAME in lower case, like api/production",
			prefix, target)
	}
	return nil
}

// checkPathPrefix returns an error unless prefix consists of one or more whole segments of a URL's path.
func checkPathPrefix(prefix string) error {
	bare := strings.TrimSuffix(prefix, "/")
	if len(prefix) > maxRoutePath || !routePath.MatchString(prefix) || path.Clean(bare) != bare {
		return fmt.Errorf("%.80q is not a path like /api or /api/v2; it includes all paths below it, "+
			"so write it without a wildcard, an escape, a query or a domain", prefix)
	}
	return nil
}
