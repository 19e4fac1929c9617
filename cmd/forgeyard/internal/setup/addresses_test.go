// This file tests the private addresses of fleet.yaml.

package setup

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestPrivateAddressesAreValidatedAndWrittenToTheKeepersUnit(t *testing.T) {
	for name, c := range map[string]struct{ text, host, want string }{
		"a private address as the name": {"", "10.0.0.31", "PRIVATE_ADDRESS=10.0.0.31\nRestart"},
		"none":                          {"", "one.example", "forgeyard-host\nRestart"},
		"its own":                       {"private_addresses: {one.example: 10.1.0.1, 10.0.0.31: 10.1.0.2}", "one.example", "PRIVATE_ADDRESS=10.1.0.1\nRestart"},
		"a local one":                   {"private_addresses: {one.example: local}", "one.example", "ip address replace 198.18.0.1/32 dev lo"},
		"an unknown host":               {"private_addresses: {two.example: local}", "", "not listed under deploy_hosts"},
		"a prefix length":               {"private_addresses: {one.example: 10.1.0.1/24}", "", "one IP address"},
		"the same address twice":        {"private_addresses: {one.example: 10.1.0.1, 10.0.0.31: 10.1.0.1}", "", "the same address"},
		"one flag for all hosts":        {"keeper_flags: [--private-address=10.1.0.1]", "one.example", "list each host under private_addresses"},
	} {
		f := Fleet{Dir: t.TempDir()}
		require.NoError(t, os.WriteFile(descriptionFile(f.Dir), []byte("daemons: [a]\ndeploy_hosts: [one.example, 10.0.0.31]\n"+c.text), 0o600))
		if err := f.readDescription(); c.host == "" {
			require.ErrorContains(t, err, c.want, name)
		} else {
			require.NoError(t, err, name)
			require.Contains(t, fmt.Sprint(string(render("forgeyard-keeper.service", f.HostFiles().page(c.host))), f.AddressNotes()), c.want, name)
		}
	}
}

func TestSingleHostGetsALocalAddressUntilItIsRemoved(t *testing.T) {
	f := Fleet{Dir: t.TempDir(), Hosts: []string{"a"}, DeployHosts: []string{"203.0.113.7"}}
	require.NoError(t, errors.Join(f.Add(), f.readDescription()))
	require.True(t, f.HostFiles().page("203.0.113.7").HasLocalAddress())
	require.NoError(t, os.WriteFile(filepath.Join(f.Dir, "founder.json"), []byte("{}"), 0o600))
	require.NoError(t, errors.Join(f.Forget("203.0.113.7"), f.readDescription()))
	require.Empty(t, f.privateAddresses)
}

func TestPrivateAddressOfANewHostDefaultsToALocalOne(t *testing.T) {
	dir := t.TempDir()
	const text = "daemons: [a]\ndeploy_hosts: [installed.example, chosen.example]\nprivate_addresses: {chosen.example: 10.1.0.1}\n"
	require.NoError(t, os.WriteFile(descriptionFile(dir), []byte(text), 0o600))
	f := Fleet{Dir: dir, DeployHosts: []string{"installed.example", "chosen.example", "10.0.0.31", "one.example", "two.example"}}
	certificate := f.Certificates().File("installed.example", DeployHost)
	require.NoError(t, errors.Join(os.MkdirAll(filepath.Dir(certificate), 0o700), os.WriteFile(certificate, nil, 0o600)))

	require.NoError(t, errors.Join(f.Add(), f.readDescription()))
	require.Equal(t, map[string]string{"chosen.example": "10.1.0.1", "one.example": localAddress, "two.example": localAddress}, f.privateAddresses)
}

func TestKeeperFlagsDetermineTheHTTPAddress(t *testing.T) {
	for want, flags := range map[string][]string{
		"127.0.0.1 80":   nil,
		"10.0.0.31 8080": {"--log-size", "1GiB", "--users", "--http-port", "8080", "--container-args", "--memory 2g", "--bind=10.0.0.31"},
	} {
		ip, port := Fleet{KeeperFlags: flags}.DomainsAddress()
		require.Equal(t, want, ip+" "+port)
	}
}
