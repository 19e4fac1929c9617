// This file tests how an environment's access rule is read.

package servicefile

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestAccessRuleIsParsedAndValidated(t *testing.T) {
	read := func(rule string) (model.Settings, error) {
		return ReadEnvironment("staging.yaml", strings.NewReader("name: shop/staging\nhosts: web\nlisten: 8080\naccess: "+rule))
	}
	s, err := read("{password_secret: SITE_PASSWORD, user: team, addresses: 203.0.113.7}")
	require.NoError(t, err)
	require.Equal(t, &model.Access{PasswordSecret: "SITE_PASSWORD", User: "team", Addresses: []string{"203.0.113.7"}}, s.Access)
	_, err = read("{addresses: [0.0.0.0/0, 192.168.1.7/24, 'fc00::/7']}")
	require.NoError(t, err)
	for rule, want := range map[string]string{
		"": "write it like", "private": "write it like", "{}": "admit nobody", "{addresses: [office]}": "neither an IP address",
		"{addresses: 203.0.113.7/0}": "admit everybody; write 203.0.113.7 for", "{addresses: '2001:db8::1/0'}": "admit everybody",
		"{addresses: '::ffff:203.0.113.7/96'}": "admit everybody", "{addresses: 203.0.113.7/2}": "a large part", "false": "access: none",
		"{password_secret: open sesame}": "not the password", "{password: sesame}": "password_secret",
		"{password_secret: A, origins: '*'}": "not an origin", "{password_secret: A, origins: www.example.org}": "not an origin",
		"{addresses: 10.0.0.0/8, origins: 'https://example.org'}": "add password_secret",
		"{user: team, addresses: 10.0.0.0/8}":                     "needs a password", "{user: 'a:b', password_secret: A}": "no colon",
	} {
		_, err := read(rule)
		require.ErrorContains(t, err, want, rule)
		require.NotContains(t, err.Error(), "sesame")
	}
}

func TestOnlyAnExplicitNoneRemovesAProtectiveSetting(t *testing.T) {
	for lines, want := range map[string][]string{
		"": nil, "backup:\nfollow:": nil, "env: {access: none}": nil, "access: None": {"access"},
		"follow: none\r\nbackup: 'none'\r\naccess: none": {"access", "backup", "follow"},
	} {
		file, err := ReadEnvironmentFile("staging.yaml", strings.NewReader("name: shop/staging\nhosts: web\n"+lines))
		require.NoError(t, err, lines)
		require.Equal(t, want, file.Removes, lines)
		for _, p := range Protections() {
			require.False(t, p.IsSet(file.Settings), lines)
		}
	}
}
