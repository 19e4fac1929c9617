// This file tests Patroni's files in the fleet's folder.

package setup

import (
	"net/netip"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func withPatroni(t *testing.T) (Fleet, Patroni) {
	f := Fleet{Dir: t.TempDir()}
	p := NewPatroni(f.Dir, "forgeyard", netip.MustParsePrefix("10.0.0.0/24"))
	machines := map[string]netip.Addr{"a": netip.MustParseAddr("10.0.0.10"), "b": netip.MustParseAddr("10.0.0.9")}
	require.NoError(t, p.SetMachines(machines))
	return f, p
}

func editPatroni(t *testing.T, p Patroni, pairs ...string) {
	text, err := os.ReadFile(p.File())
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(p.File(), []byte(strings.NewReplacer(pairs...).Replace(string(text))), 0o600))
}

func TestNewMemberOfPatroniChangesOnlyItsAddressesAndItsCertificate(t *testing.T) {
	f, p := withPatroni(t)
	password, err := p.Login("shop")
	require.NoError(t, err)
	before, err := p.Secrets()
	require.NoError(t, err)
	editPatroni(t, p, "settings: {}", "settings:\n  # for the reports\n  work_mem: 8MB\n  jit: off", "\n", "\r\n")

	p, _ = f.Patroni()
	p.Machines["c"] = netip.MustParseAddr("10.0.0.3")
	require.NoError(t, p.SetMachines(p.Machines))
	p, _ = f.Patroni()
	require.NoError(t, p.Err())
	require.Equal(t, map[string]string{"work_mem": "8MB", "jit": "off"}, p.Settings)
	text, _ := os.ReadFile(p.File())
	require.Contains(t, string(text), "# for the reports")
	admin, err := p.AdminURL()
	require.NoError(t, err)
	require.Contains(t, admin, "@10.0.0.3:5440,10.0.0.9:5440,10.0.0.10:5440/")

	after, err := p.Secrets()
	require.NoError(t, err)
	require.NotEqual(t, before.Server, after.Server)
	before.Server = after.Server
	require.Equal(t, before, after)
	require.Equal(t, password, after.Logins["shop"])
}

func TestLostSecretsOfPatroniAreNotGeneratedAgain(t *testing.T) {
	_, p := withPatroni(t)
	require.NoError(t, os.Remove(p.secretsFile()))
	require.ErrorContains(t, p.SetMachines(p.Machines), "FY-FLEET-001")
	require.NoFileExists(t, p.secretsFile())
}

func TestMistakesInTheFileOfPatroniAreNamed(t *testing.T) {
	for want, pair := range map[string][2]string{
		"port cannot be changed": {"settings: {}", "settings: {port: 5432}"},
		"not the name":           {"settings: {}", "settings: {work mem: 8MB}"},
		"has no value":           {"settings: {}", "settings:\n  work_mem:"},
		"field setings":          {"settings: {}", "setings: {}"},
		"same address":           {"10.0.0.9", "10.0.0.10"},
		"names and values":       {"extra: {}", "extra: [log]"},
		"name of a cluster":      {"name: forgeyard", "name: ../etc"},
	} {
		f, p := withPatroni(t)
		editPatroni(t, p, pair[0], pair[1])
		p, exists := f.Patroni()
		require.True(t, exists)
		require.ErrorContains(t, p.Err(), want)
		_, err := p.AdminURL()
		require.Error(t, err)
	}
}
