// This file tests how an environment's access rule is read.

package servicefile

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestAccessRule(t *testing.T) {
	read := func(rule string) (model.Settings, error) {
		return ReadEnvironment("staging.yaml", strings.NewReader("name: shop/staging\nhosts: web\nlisten: 8080\naccess: "+rule))
	}
	s, err := read("{password_secret: SITE_PASSWORD, user: team, addresses: 203.0.113.7}")
	require.NoError(t, err)
	require.Equal(t, &model.Access{PasswordSecret: "SITE_PASSWORD", User: "team", Addresses: []string{"203.0.113.7"}}, s.Access)
	for rule, want := range map[string]string{
		"": "write it like", "private": "write it like", "{}": "admit nobody", "{addresses: [office]}": "neither an IP address",
		"{password_secret: open sesame}": "not the password", "{password: sesame}": "password_secret",
		"{user: team, addresses: 10.0.0.0/8}": "needs a password", "{user: 'a:b', password_secret: A}": "no colon",
	} {
		_, err := read(rule)
		require.ErrorContains(t, err, want, rule)
		require.NotContains(t, err.Error(), "sesame")
	}
}
