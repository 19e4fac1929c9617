// Package paths decides from a request's path which environment of a domain serves it.
//
// The proxy passes a path on unchanged, and servers differ in how they read it. A path that one reading puts inside a
// route and another one outside could reach a part of the target that was never published. So it is refused.
package paths

import (
	"maps"
	"net/http"
	"slices"
	"strings"
)

// Table holds the routes of one environment. It never changes.
type Table struct{ routes []route }

type route struct{ prefix, target string }

// NewTable returns the table for the setting `routes`.
func NewTable(targets map[string]string) Table {
	var t Table
	for _, prefix := range slices.Sorted(maps.Keys(targets)) {
		t.routes = append(t.routes, route{strings.TrimSuffix(prefix, "/"), targets[prefix]})
	}
	slices.SortStableFunc(t.routes, func(a, b route) int { return len(b.prefix) - len(a.prefix) })
	return t
}

// Choice says which environment serves a request. The name "" stands for the owner of the domain.
type Choice struct {
	Target string
	// IgnoringCase lists the other environments that a server which ignores case could take the path to belong to.
	IgnoringCase []string
}

// Choose returns the environment that serves a request. The result ok is false if that depends on how the path is read.
func (t Table) Choose(req *http.Request) (choice Choice, ok bool) {
	raw := rawPath(req)
	all, complete := []string{raw}, true
	if !isPlain(raw) {
		all, complete = readings(raw)
	}
	choice.Target = t.match(raw, Contains)
	for _, reading := range all {
		if t.match(reading, Contains) != choice.Target {
			return Choice{}, false
		}
		if other := t.match(reading, containsIgnoringCase); other != choice.Target {
			choice.IgnoringCase = append(choice.IgnoringCase, other)
		}
	}
	return choice, complete
}

// match returns the target of the longest route that contains the path.
func (t Table) match(path string, contains func(prefix, path string) bool) string {
	for _, r := range t.routes {
		if contains(r.prefix, path) {
			return r.target
		}
	}
	return ""
}

func containsIgnoringCase(prefix, path string) bool {
	n := len(prefix)
	return len(path) >= n && strings.EqualFold(path[:n], prefix) && (len(path) == n || path[n] == '/')
}

// Contains reports whether path begins with the whole segments of prefix, which may end in a slash.
func Contains(prefix, path string) bool {
	rest, found := strings.CutPrefix(path, strings.TrimSuffix(prefix, "/"))
	return found && (rest == "" || rest[0] == '/')
}

// rawPath returns the path as the process receives it.
func rawPath(req *http.Request) string {
	if path, _, _ := strings.Cut(req.RequestURI, "?"); strings.HasPrefix(path, "/") {
		return path
	}
	return req.URL.EscapedPath()
}
