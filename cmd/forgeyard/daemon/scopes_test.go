// This file tests tokens that are limited to a scope, such as one repository. It calls every route
// that supports scopes, and compares the results with a table of expected ones.

package daemon

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/access/token"
)

const scopesFile = "testdata/authorization_scopes.txt"

// nameFixed returns a permission scope that treats every request as being about shop/staging. The real
// scope may need a database to find a request's environment, so it is tested in testkit/suites/api instead.
func nameFixed(scope *access.Scope) *access.Scope {
	if scope == nil || scope.Name == nil {
		return scope
	}
	return access.ScopeIn(scope.Of, func(*http.Request) string {
		if scope.Of == "project" {
			return access.Project("shop")
		}
		if scope.Of == "owner" {
			return "env/shop/staging"
		}
		return "shop/staging"
	})
}

func TestScopedTokenIsAcceptedOnlyForResourcesInItsScope(t *testing.T) {
	s, v := mounted(t)
	shared, _ := s.Routes()
	var got []string
	for _, r := range shared {
		ask := func(scope string) string {
			if strings.HasPrefix(string(r.Permission), "secret.") && len(scope) > 1 {
				scope = ":env/" + scope[1:]
			}
			v.tokens["read"] = v.cluster.Token(t, func(c *token.Claims) { c.Permissions = []access.Permission{r.Permission + access.Permission(scope)} })
			return v.ask(t, "read", r)
		}
		row := []string{r.Method, r.Pattern, "none"}
		if r.Scope != nil {
			row[2] = r.Scope.Of
		}
		switch {
		case r.Permission.Limitable():
			got = append(got, strings.Join(append(row, ask(""), ask(":shop/*"), ask(":shop/staging"), ask(":shop/stag"), ask(":bank/*")), " "))
			require.Equal(t, "403", ask(":"), "an empty scope opens nothing")
		case r.Permission != access.Public:
			require.Equal(t, "403", ask(":shop/*"), "%s cannot be limited", r.Permission)
		}
	}
	slices.Sort(got)
	require.Equal(t, rowsOf(t, scopesFile), got, "%s is written by hand: decide what a scope must cover, then add the row", scopesFile)
}
