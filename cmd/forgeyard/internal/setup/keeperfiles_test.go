// This file tests the load balancer settings in fleet.yaml.

package setup

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestLoadBalancerSettingsChangeWithoutRestartingTheKeeper(t *testing.T) {
	const machines = "daemons: [a]\ndeploy_hosts: [b]\n"
	f := writeFolder(t, machines, true)
	reopen := func(settings string) (manifest []File, unit []byte, err error) {
		require.NoError(t, os.WriteFile(descriptionFile(f.Dir), []byte(machines+settings), 0o600))
		if f, err = Open(f.Dir); err != nil {
			return nil, nil, err
		}
		if unit, err = os.ReadFile(filepath.Join(f.HostDir("b"), string(KeeperUnit))); err == nil {
			manifest, err = f.HostFiles().Manifest("b")
		}
		return manifest, unit, err
	}
	plain, plainUnit, err := reopen("")
	require.NoError(t, err)

	manifest, unit, err := reopen("proxy_protocol: [10.0.0.2, \"fd00::/64\"]\ntrusted_proxies: [none]\n")
	require.NoError(t, err)
	require.Equal(t, plainUnit, unit)
	added := File{"root", 0o644, NoUnit, "host/extra/proxy.json", "/var/lib/forgeyard-host/proxy.json"}
	require.Equal(t, append(slices.Clone(plain), added), manifest)
	text, err := os.ReadFile(filepath.Join(f.HostDir("b"), added.Source))
	require.NoError(t, err)
	require.JSONEq(t, `{"trusted_proxies": ["none"], "proxy_protocol": ["10.0.0.2", "fd00::/64"]}`, string(text))

	manifest, unit, err = reopen("\r\nbalancer_wait: 90s # slow checks\r\n")
	require.NoError(t, err)
	require.Equal(t, plainUnit, unit)
	added = File{"root", 0o644, NoUnit, "host/extra/balancer-wait", "/var/lib/forgeyard-host/balancer-wait"}
	require.Equal(t, append(slices.Clone(plain), added), manifest, "proxy.json gets no field that an earlier keeper would refuse")
	text, err = os.ReadFile(filepath.Join(f.HostDir("b"), added.Source))
	require.NoError(t, err)
	require.Equal(t, "1m30s\n", string(text))

	manifest, _, err = reopen("proxy_protocol: []\n")
	require.NoError(t, err)
	require.Equal(t, plain, manifest)

	for settings, want := range map[string]string{
		"balancer_wait: 90":                 `balancer_wait: "90" is not a duration`,
		"balancer_wait: -5s":                "from 1s to 10m",
		"balancer_wait: 1h":                 "from 1s to 10m",
		"proxy_protocol: true":              "into a list",
		"proxy_protocol: [lb.example.org]":  `proxy_protocol: "lb.example.org" is neither an IP address nor a CIDR range`,
		"proxy_protocol: [0.0.0.0/0]":       "would let every visitor forge their IP address",
		"trusted_proxies: [none, 10.0.0.2]": "trusted_proxies: the value `none` cannot be combined with other entries",
	} {
		_, _, err := reopen(settings)
		require.ErrorContains(t, err, want)
		require.ErrorContains(t, err, "FY-FLEET-001")
	}
}

func TestOverbroadProxyRangeIsRefusedExceptDuringARestore(t *testing.T) {
	const machines = "daemons: [a]\ndeploy_hosts: [b]\n"
	f := writeFolder(t, machines, true)
	for settings, refusal := range map[string]string{
		"trusted_proxies: [private, 203.0.113.7/0]": "trusted_proxies: 203.0.113.7/0 would admit everybody; write 203.0.113.7 for",
		`trusted_proxies: ["2001:db8::1/0"]`:        "would admit everybody",
		"proxy_protocol: [203.0.113.7/3]":           "proxy_protocol: 203.0.113.7/3 would admit a large part",
		"trusted_proxies: [0.0.0.0/0, 10.0.0.2/24]": "",
	} {
		require.NoError(t, os.WriteFile(descriptionFile(f.Dir), []byte(machines+settings), 0o600))
		if _, err := Open(f.Dir); refusal == "" {
			require.NoError(t, err)
		} else {
			require.ErrorContains(t, err, refusal)
		}
		_, err := OpenRestored(f.Dir)
		require.NoError(t, err, settings)
	}
}
