// This file implements scopes. A scope is a permission limited to a name or a prefix, such as env.deploy:shop/staging or release.promote:shop/*.

package access

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/transport/lazyregexp"
)

// ErrDenied (FY-AUTH-006) means that the caller is authenticated but lacks the permission.
var ErrDenied = &Fault{
	Status: http.StatusForbidden, Code: "FY-AUTH-006", Message: "the caller lacks the required permission",
	Hint: "get a token that has it: forgeyard token create NAME --permission …",
}

// Split returns the plain permission and its scope; "" if it has none.
func (p Permission) Split() (plain Permission, scope string) {
	before, scope, _ := strings.Cut(string(p), ":")
	return Permission(before), scope
}

// ofProjects reports whether this permission's scopes have the form PROJECT/CHANNEL or PROJECT/ENVIRONMENT.
func (p Permission) ofProjects() bool {
	return strings.HasPrefix(string(p), "release.") || strings.HasPrefix(string(p), "env.")
}

// ofSecrets reports whether this permission's scopes have the form repo/REPOSITORY or env/PROJECT/ENVIRONMENT. The
// prefixes are needed because a repository and an environment may have the same name.
func (p Permission) ofSecrets() bool { return p == SecretRead || p == SecretManage }

// Limitable reports whether a permission may be limited to a scope. That is true for the
// permissions of repositories, releases, environments and secrets.
func (p Permission) Limitable() bool {
	return p.Known() && (p.ofProjects() || p == RepoManage || p.ofSecrets() || strings.HasPrefix(string(p), "build."))
}

var scopeForm = lazyregexp.New(`^[A-Za-z0-9_.][A-Za-z0-9_./+~@-]{0,128}\*?$`)

// Check returns an error if p cannot be granted. custom lists the permissions of an embedder's modules.
func (p Permission) Check(custom []Permission) error {
	plain, scope := p.Split()
	switch _, below, nested := strings.Cut(scope, "/"); {
	case !plain.Known() && !slices.Contains(custom, plain):
		choices := PermissionNames()
		for _, own := range custom {
			choices += ", " + string(own)
		}
		return fmt.Errorf("unknown permission %.200q; choose from %s", p, choices)
	case plain == p:
		return nil
	case !plain.Limitable():
		return fmt.Errorf("the permission %s cannot be limited to some resources; "+
			"only the permissions of repositories, builds, releases, environments and secrets can", plain)
	case plain.ofSecrets() && !strings.HasPrefix(scope, "repo/") && !strings.HasPrefix(scope, "env/"):
		return fmt.Errorf("%.200q does not say whose secrets it covers; write %s:repo/acme/shop, %[2]s:env/shop/production or %[2]s:env/shop/*", p, plain)
	case !scopeForm.MatchString(scope) || strings.HasSuffix(scope, "/"), plain.ofProjects() && strings.Contains(below, "/"):
		return fmt.Errorf("%.200q has no valid scope; write a name, or a prefix followed by *, such as %s:shop/*", p, plain)
	case (plain == ReleaseCreate || plain == EnvPreview) && nested && below != "*":
		return fmt.Errorf("this permission can be limited to a project, but not to a channel; write %s:%s", plain, strings.TrimSuffix(scope, "/"+below))
	}
	return nil
}

// Project returns the resource name for permission checks on a whole project, such as access to its releases.
func Project(project string) string { return project + "/" }

// Scopes lists the objects, such as repositories, for which a caller has a permission. They are matched by exact name or by name prefix.
type Scopes struct {
	Names    []string
	Prefixes []string // the empty prefix means that the permission is unrestricted
}

// Cover reports whether name matches one of the names or prefixes.
func (s Scopes) Cover(name string) bool {
	return slices.Contains(s.Names, name) || slices.ContainsFunc(s.Prefixes, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
}

// Scopes returns the names and name prefixes for which the caller has permission p. p must be a plain
// permission, without a scope suffix. Handlers that list resources use the result as a filter.
func (c Caller) Scopes(p Permission) (s Scopes) {
	if c.May(p) {
		return Scopes{Prefixes: []string{""}}
	}
	for _, held := range c.permissions {
		plain, scope := held.Split()
		switch prefix, open := strings.CutSuffix(scope, "*"); {
		case plain != p || held.Check(nil) != nil:
		case open:
			s.Prefixes = append(s.Prefixes, prefix)
		case p.ofProjects() && !strings.Contains(scope, "/"):
			s.Prefixes = append(s.Prefixes, Project(scope))
		default:
			s.Names = append(s.Names, scope)
		}
	}
	return s
}

// MayOn reports whether the caller has a permission for the given name, either without a scope or with a scope that covers the name.
func (c Caller) MayOn(p Permission, name string) bool { return c.Scopes(p).Cover(name) }

// MaySomewhere reports whether the caller has the permission p for at least one resource, such as a single project or environment.
func (c Caller) MaySomewhere(p Permission) bool {
	s := c.Scopes(p)
	return len(s.Names)+len(s.Prefixes) > 0
}

// Demand returns ErrDenied unless c has permission p on the named resource.
func (c Caller) Demand(p Permission, name string) error {
	if c.MayOn(p, name) {
		return nil
	}
	if strings.HasSuffix(name, "/") {
		name += "*"
	}
	return ErrDenied.Because("%s lacks the permission %s for %.200q", c, p, name)
}

// Scope opens an API route to callers whose permission is limited to particular resources, such as one
// repository. A route without a Scope requires the permission for all resources.
type Scope struct {
	// Of is the kind of resource by which permissions for this route can be limited, such as "repository".
	Of string
	// Name extracts the resource's name from a request. The caller's scope must include that name. Name is nil for a route that is
	// not about a single resource. Such a route accepts any scope, so its handler must filter the results by the caller's Scopes.
	Name func(http.ResponseWriter, *http.Request) (string, error)
}

// AnyScope accepts a caller with any scope. It is for routes whose handler filters a list by scope, or that access no named object.
func AnyScope() *Scope { return &Scope{Of: "any"} }

// ScopeIn returns the Scope for a route that acts on one object, such as a repository, whose name is in the URL's path or query. The caller needs permission
// for that object.
func ScopeIn(of string, name func(*http.Request) string) *Scope {
	return &Scope{Of: of, Name: func(_ http.ResponseWriter, r *http.Request) (string, error) { return name(r), nil }}
}

// ScopeInBody returns the Scope for a route that acts on one object whose name is in the JSON body. The caller needs permission for that object. T must be
// the type that the handler decodes.
func ScopeInBody[T any](of string, name func(T) string) *Scope {
	return &Scope{Of: of, Name: func(w http.ResponseWriter, r *http.Request) (string, error) {
		if _, bounded := r.Body.(boundedBody); !bounded {
			LimitBody(w, r, MaxBody)
		}
		var in T
		var seen bytes.Buffer
		r.Body = boundedBody{io.NopCloser(io.TeeReader(r.Body, &seen))}
		err := ReadJSON(w, r, &in)
		r.Body = boundedBody{io.NopCloser(&seen)}
		return name(in), err
	}}
}
