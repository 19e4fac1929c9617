// This file tests the syntax of a scoped permission, and which names it covers.

package access

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestScopedPermissionCoversOnlyMatchingNames(t *testing.T) {
	for held, names := range map[Permission]map[string]bool{
		"env.deploy":               {"shop/staging": true, "": true},
		"env.deploy:shop/staging":  {"shop/staging": true, "shop/staging-2": false, "shop/": false, "": false},
		"env.deploy:shop/pr-*":     {"shop/pr-7": true, "shop/production": false},
		"release.promote:shop/*":   {"shop/stable": true, Project("shop"): true, "shopping/stable": false},
		"release.promote:shop":     {"shop/stable": true, Project("shop"): true, "shopping/stable": false},
		"release.manage:shop/b*":   {"shop/beta": true, Project("shop"): false},
		"build.start:team/app":     {"team/app": true, "team/app/docs": false},
		"build.start:team":         {"team": true, "team/app": false},
		"build.start:*":            {"team/app": false},
		"run.read:shop":            {"shop": false},
		"release.create:shop/beta": {"shop/beta": false},
	} {
		caller := NewCaller(ByToken, "ci", "1", held)
		plain, scope := held.Split()
		require.Equal(t, scope == "", caller.May(plain), "code that knows no scopes must not widen %s", held)
		for name, want := range names {
			require.Equal(t, want, caller.MayOn(plain, name), "%s on %q", held, name)
			require.False(t, caller.MayOn(EnvManage, name))
		}
	}
}

func TestMalformedScopesAreRefused(t *testing.T) {
	for p, why := range map[Permission]string{
		"env.deplyo:shop": "unknown permission", "cluster.read:shop": "cannot be limited", "counter.read:shop": "cannot be limited",
		"secret.manage:acme/shop": "whose secrets",
		"env.deploy:":             "no valid scope", "env.deploy:*/staging": "no valid scope", "env.deploy:shop/": "no valid scope", "env.deploy:a/b/c": "no valid scope",
		"env.deploy:shop cluster.manage": "no valid scope", "release.create:shop/beta": "write release.create:shop",
	} {
		require.ErrorContains(t, p.Check([]Permission{"counter.read"}), why, p)
	}
}

func TestCustomPermissionNamesMayBeginWithTheWordSecret(t *testing.T) {
	for _, p := range []Permission{"secret.rotate", "secret.read"} {
		require.True(t, p.Custom(), p)
		require.NoError(t, p.Check([]Permission{p}))
		require.True(t, NewCaller(ByToken, "ci", "1", p).May(p))
	}
	require.False(t, Permission("env.rotate").Custom())
}
