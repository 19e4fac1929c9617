// This file tests how the OpenID Connect settings are loaded, shown and validated.

package config

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestOIDCSettingsAreLoadedAndValidated(t *testing.T) {
	with := func(more ...string) (*Loaded, error) {
		return Load(Options{Environ: append([]string{
			"FORGEYARD_API_OIDC_ISSUER=https://git.example.org", "FORGEYARD_API_OIDC_CLIENT_ID=fleet",
			`FORGEYARD_API_OIDC_GROUPS={"acme:dev": ["run.read", "env.deploy:shop/*"], "acme:ops": ["*"]}`,
		}, more...)})
	}
	l, err := with()
	require.NoError(t, err)
	require.Contains(t, l.Show(false), `groups: {"acme:dev": ["run.read", "env.deploy:shop/*"], "acme:ops": ["*"]},`)
	for setting, why := range map[string]string{
		"ISSUER=http://git.example.org": "could sign in as anybody", "ISSUER=git.example.org": "not the URL of a provider", "ISSUER=": "not the URL of a provider",
		"ISSUER=https://git.example.org/.well-known/openid-configuration": "not the URL of a provider",
		"CLIENT_ID=": "must be set for sign-in", "GROUPS={}": "nobody can sign in", `GROUPS={"dev": ["run.raed"]}`: "unknown permission", `GROUPS={"dev": ["run.read:shop"]}`: "cannot be limited",
	} {
		_, err := with("FORGEYARD_API_OIDC_" + setting)
		require.ErrorContains(t, err, why, setting)
	}
}
