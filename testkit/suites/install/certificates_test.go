//go:build e2e

// This file tests the certificates of an installed fleet over the years: their lifetime, their renewal, and an
// authority that has expired.

package install

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/internal/released"
	"github.com/forgeyard/forgeyard/transport/pki"
)

const initThree = " init --daemon 10.0.0.11,10.0.0.12,10.0.0.13 --agent 10.0.0.21 --cas file:///mnt/shared/store" + adminURL

// certificates returns the files that match the patterns, except for CA certificates.
func (s *site) certificates(patterns string) (files []string) {
	for _, file := range strings.Fields(s.run("ls " + patterns + " | grep -v /ca.crt")) {
		files = append(files, filepath.Join(s.dir, file))
	}
	return files
}

// age reissues the certificates in the fleet folder so that they expire at "end", after a lifetime of
// one year. It then installs them on the machines.
func (s *site) age(end time.Time) {
	for _, file := range s.certificates("fleet/hosts/*/*/*.crt fleet/admin/*.crt") {
		_, err := pki.Renew(filepath.Join(s.dir, "fleet/pki"), file, pki.Validity{NotBefore: end.AddDate(-1, 0, 0), NotAfter: end})
		require.NoError(s.t, err)
	}
	s.run(`for m in 10.0.0.*; do DESTDIR=$SITE/$m fleet/hosts/$m/install.sh --certificates; done`)
}

// requireLongCertificates checks that the installed certificates of three daemons and two agents verify four years from now.
func (s *site) requireLongCertificates() {
	files := s.certificates("10.0.0.*/var/lib/forgeyard/identity/*.crt 10.0.0.*/etc/forgeyard-*/*.crt")
	require.Len(s.t, files, 5)
	for _, file := range files {
		id, err := pki.Load(file, pki.KeyFileOf(file), filepath.Join(filepath.Dir(file), pki.CAFile))
		require.NoError(s.t, err)
		require.NoError(s.t, id.Usable(id.Subject().Kind, time.Now().AddDate(4, 0, 0)), file)
	}
}

func TestFleetRecoversFromAnExpiredAuthority(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	require.NotContains(t, s.run("forgeyard"+initThree+" --chat-url http://127.0.0.1:1/SECRET --heartbeat-url http://127.0.0.1:1/SECRET; forgeyard fleet apply"), "SECRET")
	s.requireLongCertificates()
	settings := s.run("forgeyard config show --config 10.0.0.11/forgeyard.ron")
	require.Regexp(t, `(?s)chat\.url.*heartbeat\.url`, settings)
	require.Regexp(t, `releases\W+720h`, settings)

	end := time.Now().Add(-time.Minute)
	_, err := pki.ExtendAuthorities(filepath.Join(s.dir, "fleet/pki"), pki.Validity{NotBefore: end.AddDate(-10, 0, 0), NotAfter: end})
	require.NoError(t, err)
	s.age(end)
	s.refuses(". fleet/env; forgeyard run list", "FY-CERT-004")
	s.stopDaemon(13) // Simulate a reboot, after which this daemon cannot start because its certificate has expired.
	s.refuses(". fleet/env; forgeyard run list", "now: renew the fleet's certificates")
	s.refuses(". fleet/env; forgeyard cluster doctor", "now: renew the fleet's certificates")
	s.refuses("forgeyard fleet renew", "pki extend")
	s.refuses("forgeyard fleet apply", "pki extend")

	s.run(manualPage(t, "certificates", "Extend the authority") + "forgeyard fleet apply")
	s.await(`. fleet/env; forgeyard cluster status -o json | grep '"voters_healthy": 3' && forgeyard run exec -- true`)
	s.await("curl -sSf --cacert fleet/pki/api-ca.crt https://10.0.0.11:7480/readyz")
	s.requireLongCertificates()
}

func TestUpgradeRenewsAgedCertificatesAndDeletesNoRelease(t *testing.T) {
	t.Parallel()
	s, previous := newSite(t), released.Binary(t)
	// Remove the retention setting, which a fleet from before 0.7.0 does not have.
	s.run(previous + initThree + "; sed -i /retention:/d fleet/settings.ron; " + previous + " fleet apply")
	s.run(". fleet/env; for v in 1 2 3; do echo $v >file; forgeyard release create shop $v --file file; done")
	s.sqlIn("forgeyard", "SET session_replication_role = replica; UPDATE forge.releases SET created_at = now() - interval '3 years'")
	require.NotContains(t, s.run("forgeyard fleet plan"), "renew ")
	s.age(time.Now().AddDate(0, 5, 0))

	before := s.run(secretSums)
	require.Equal(t, 3*2+2+1, strings.Count(s.run("forgeyard fleet plan"), "  renew "), "of the daemons and their APIs, two agents, and the admin")
	require.Equal(t, before, s.run(secretSums), "a plan renews nothing")

	t.Log("an upgrade that is interrupted between the folder and a machine goes on when it is repeated")
	const upgrade = "forgeyard fleet upgrade bin/forgeyard"
	s.refuses("mkdir 10.0.0.12/etc/forgeyard/api.key.new; "+upgrade, "FY-FLEET-003")
	s.run("rmdir 10.0.0.12/etc/forgeyard/api.key.new; " + upgrade)
	s.requireLongCertificates()
	require.NotContains(t, s.run("forgeyard fleet plan"), "renew ")
	s.run("forgeyard" + initThree + "; forgeyard fleet apply; ! grep retention fleet/settings.ron 10.0.0.*/etc/forgeyard/forgeyard.ron")
	require.Len(t, strings.Fields(s.run(". fleet/env; forgeyard release list shop -o name")), 3)
}
