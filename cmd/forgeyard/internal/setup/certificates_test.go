// This file tests the lifetimes of a folder's certificates, their renewal, and the settings of a new fleet.

package setup

import (
	"crypto/x509"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// writeFolder writes a folder as init does, but without a database.
func writeFolder(t *testing.T, description string, newFleet bool) Fleet {
	f := Init{Fleet: Fleet{Dir: t.TempDir()}, Name: "shop", Binary: os.DevNull, ChatURL: "https://chat.example.org/secret"}
	ca, err := pki.NewAuthority(pkiDir(f.Dir), pki.AuthorityOptions{})
	require.NoError(t, err)
	for name, text := range map[string]string{"fleet.yaml": description, "postgres/owner.url": "postgres://db/x", "postgres/app.url": "postgres://db/x"} {
		require.NoError(t, create(filepath.Join(f.Dir, name), []byte(text)))
	}
	require.NoError(t, f.writeOperator(ca, newFleet))
	require.NoError(t, f.readDescription())
	require.NoError(t, f.HostFiles().writeHosts())
	return f.Fleet
}

func TestCertificateLifetimesFollowTheSetting(t *testing.T) {
	for setting, want := range map[string][]int{"": {824, 1826, 1819, 1812}, "certificate_days: 90": {90, 90, 89, 88}} {
		f := writeFolder(t, "daemons: [a]\nagents: [b]\ndeploy_hosts: [c]\n"+setting, true)
		var days []int
		for _, machine := range f.Machines() {
			certificates, err := f.Certificates().Of(machine)
			require.NoError(t, err)
			for _, c := range certificates {
				require.False(t, c.Due)
				days = append(days, int(time.Until(c.Expires).Round(day)/day))
			}
		}
		require.Equal(t, want, days)
	}
	for value, want := range map[string]string{"0": "between 90 and 1826", "3650": "between 90 and 1826", "1y": "whole number"} {
		f := Fleet{Dir: t.TempDir()}
		require.NoError(t, create(descriptionFile(f.Dir), []byte("daemons: [a]\ncertificate_days: "+value)))
		require.ErrorContains(t, f.readDescription(), want)
	}
}

func TestCertificateIsDueForRenewalAfterHalfOfItsLifetime(t *testing.T) {
	on := func(n int) time.Time { return time.Unix(0, 0).AddDate(0, 0, n) }
	for _, c := range []struct {
		now, authority int
		want           bool
	}{{49, 500, false}, {51, 500, true}, {101, 500, true}, {99, 100, false}, {101, 100, true}} {
		require.Equal(t, c.want, isDue(&x509.Certificate{NotBefore: on(0), NotAfter: on(100)}, on(c.authority), on(c.now)), "%+v", c)
	}
}

func TestRenewalKeepsOldAndNewCertificatesRevocable(t *testing.T) {
	f := writeFolder(t, "daemons: [a]\nagents: [b]", true)
	// Imitate older Forgeyard versions, which renewed a certificate without keeping a record of it.
	unrecorded, err := pki.Renew(pkiDir(f.Dir), f.Certificates().File("b", Agent), pki.Validity{})
	require.NoError(t, err)
	certificates, err := f.Certificates().Of("b")
	require.NoError(t, err)
	require.NoError(t, f.Certificates().Renew(certificates...))
	recorded := pki.IssuedTo(pkiDir(f.Dir), pki.KindAgent, "b")
	require.Len(t, recorded, 3)
	require.True(t, slices.ContainsFunc(recorded, unrecorded.Certificate.Equal))
}

func TestOnlyANewFleetGetsADefaultRetention(t *testing.T) {
	for newFleet, want := range map[bool]time.Duration{true: 30 * day, false: 0} {
		f := writeFolder(t, "daemons: [a]", newFleet)
		loaded, err := config.Load(config.Options{File: filepath.Join(f.HostDir("a"), "daemon", "forgeyard.ron")})
		require.NoError(t, err)
		require.Equal(t, want, loaded.Retention.Releases)
		require.Equal(t, "/etc/forgeyard/chat.url", loaded.Notify.Receivers[0].URLFrom.Name)
	}
}

func TestStandaloneRenewsAnExpiredCertificate(t *testing.T) {
	dir := t.TempDir()
	ca, err := pki.NewAuthority(pkiDir(dir), pki.AuthorityOptions{})
	require.NoError(t, err)
	expired := pki.Validity{NotBefore: time.Now().AddDate(-1, 0, 0), NotAfter: time.Now().Add(-day)}
	require.NoError(t, issueMissing(ca, dir, filepath.Join(dir, "agent"), pki.Subject{Kind: pki.KindAgent, ID: StandaloneName}, expired))
	require.NoError(t, RenewStandalone(dir))
	cert, err := pki.ReadCertificate(filepath.Join(dir, "agent", "agent.crt"))
	require.NoError(t, err)
	require.Greater(t, cert.NotAfter, time.Now().AddDate(4, 0, 0))
}
