// This file tests the validation of the console's public name.

package config

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestUnusableConsoleNameOrAddressListIsRefused(t *testing.T) {
	const account = "FORGEYARD_ACME_DIRECTORY=https://acme.example.org/directory"
	for problem, settings := range map[string][]string{
		"":                           {"FORGEYARD_CONSOLE_NAME=console.example.org", account, "FORGEYARD_ACME_EMAIL=ops@example.org"},
		"there is no ACME account":   {"FORGEYARD_CONSOLE_NAME=console.example.org"},
		"is not a DNS name":          {"FORGEYARD_CONSOLE_NAME=https://console.localhost"},
		`"10.0.0.1" is not`:          {"FORGEYARD_CONSOLE_NAME=10.0.0.1"},
		"applies only to the":        {`FORGEYARD_CONSOLE_ADDRESSES=["203.0.113.7"]`},
		"would admit everybody":      {"FORGEYARD_CONSOLE_NAME=console.localhost", `FORGEYARD_CONSOLE_ADDRESSES=["203.0.113.7/0"]`},
		"neither an IP address nor":  {"FORGEYARD_CONSOLE_NAME=console.localhost", `FORGEYARD_CONSOLE_ADDRESSES=["office"]`},
		"their visitors' tokens in ": {"FORGEYARD_CONSOLE_NAME=console.localhost", "FORGEYARD_AGENTS_LISTEN=10.0.0.1:7444"},
	} {
		_, err := Load(Options{Environ: settings})
		if problem == "" {
			require.NoError(t, err)
		} else {
			require.ErrorContains(t, err, problem)
		}
	}
}
