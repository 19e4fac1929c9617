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

// Target returns the environment that serves a request, or "" for the owner of the domain. The result ok is false if
// that depends on how the path is read.
func (t Table) Target(req *http.Request) (target string, ok bool) {
	raw := rawPath(req)
	target = t.match(raw)
	if isPlain(raw) {
		return target, true
	}
	all, complete := readings(raw)
	if !complete || slices.ContainsFunc(all, func(reading string) bool { return t.match(reading) != target }) {
		return "", false
	}
	return target, true
}

// match returns the target of the longest route that contains the path.
func (t Table) match(path string) string {
	for _, r := range t.routes {
		if Contains(r.prefix, path) {
			return r.target
		}
	}
	return ""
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
