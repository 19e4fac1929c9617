//go:build e2e

// This file tests the commands in the manual's page about hosts: `forgeyard init --deploy-host` and `forgeyard standalone --host`.

package install

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestInstalledHostHidesItsKeysFromServices(t *testing.T) {
	if os.Geteuid() != 0 {
		sample.Unavailable(t, "the keeper's unit runs as root")
	}
	t.Parallel()
	s := newSite(t)
	s.run("forgeyard init --host 10.0.0.11 --deploy-host 10.0.0.31 --cas file:///mnt/shared/forgeyard" + adminURL)
	// The test site cannot create user accounts, so use the existing user nobody.
	s.run("sed -i 's/--link-user forgeyard-host/--link-user nobody/' fleet/hosts/10.0.0.31/forgeyard-keeper.service; fleet/install.sh")
	const socket, key = "10.0.0.31/var/lib/forgeyard-host/link/keeper.sock", "10.0.0.31/etc/forgeyard-host/host.key"
	s.await("test -S " + socket + " -a -s 10.0.0.31/forgeyard-host.service")
	require.Empty(t, s.run("systemd-analyze verify 10.0.0.31/forgeyard-*.service 2>&1 | grep forgeyard || true"))

	const asService = "setpriv --reuid 60706 --regid 60706 --clear-groups "
	s.run(asService + "ls 10.0.0.31/var/lib/forgeyard-host 10.0.0.31/etc")
	for _, private := range []string{key, socket, "10.0.0.31/var/lib/forgeyard-host/secrets/."} {
		s.refuses(asService+"env LC_ALL=C ls "+private, "Permission denied")
	}
	s.run("setpriv --reuid $(id -u nobody) --regid $(id -g nobody) --clear-groups test -w " + socket)
}

func TestStandaloneServerAlsoRunsServices(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.env = append(s.env, "FORGEYARD_HTTP_LISTEN="+s.subnet+"1:7480", "FORGEYARD_AGENTS_LISTEN="+s.subnet+"1:7444", "FORGEYARD_ENDPOINTS=http://"+s.subnet+"1:7480")
	standalone := s.start(s.command(t.Context(), "exec forgeyard standalone --host"+adminURL))
	s.await("curl -sf $FORGEYARD_ENDPOINTS/readyz && test -S ~/.local/share/forgeyard/host/link/keeper.sock")
	require.Zero(t, standalone.stop())
	require.Contains(t, standalone.log.String(), "link started host=local")
}
