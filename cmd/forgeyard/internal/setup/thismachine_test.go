// This file tests how a machine reaches its own daemon, and the advice about its own PostgreSQL.

package setup

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/ospackage"
)

func TestOwnNATAddressIsReachedOverLoopback(t *testing.T) {
	own := OwnAddresses{Interfaces: parseAddresses([]string{"10.0.0.2", "2001:db8::2"}), Translated: parseAddresses([]string{"203.0.113.2", "damaged"})}
	for _, found := range [][]string{{"203.0.113.2"}, {"2001:db8::2", "203.0.113.2"}} {
		require.Equal(t, []string{"127.0.0.1"}, own.shortCut(found))
	}
	for _, found := range [][]string{nil, {"10.0.0.2"}, {"203.0.113.3"}, {"203.0.113.2", "203.0.113.3"}} {
		require.Equal(t, found, own.shortCut(found))
	}
}

func TestHostConnectsToTheDaemonOnItsOwnMachineFirst(t *testing.T) {
	f := writeFolder(t, "daemons: [a.example.org, 10.0.0.12]\ndeploy_hosts: [a.example.org, 10.0.0.12, b.example.org]\n", true)
	const daemons = "a.example.org:7444,10.0.0.12:7444 "
	// A daemon that is configured by IP address listens only on that address, and not on loopback.
	for host, want := range map[string]string{"a.example.org": "127.0.0.1:7444," + daemons, "10.0.0.12": daemons, "b.example.org": daemons} {
		unit, err := os.ReadFile(filepath.Join(f.HostDir(host), string(LinkUnit)))
		require.NoError(t, err)
		require.Contains(t, string(unit), "--endpoints "+want)
	}
}

func TestLocalPostgresErrorsComeWithAdvice(t *testing.T) {
	require.Contains(t, loginHint(&pgconn.PgError{Code: "28000"}, "/data/pg_hba.conf"),
		`"host all forgeyard_setup,forgeyard_owner,forgeyard_app samehost scram-sha-256" first in /data/pg_hba.conf`)
	require.Contains(t, loginHint(syscall.ECONNREFUSED, "/data/pg_hba.conf"), "listen_addresses")
	require.Regexp(t, `enable --now postgresql.*apt-get install postgresql$`, startPostgresHint(ospackage.Apt))
	require.Regexp(t, `enable --now postgresql.*dnf install postgresql-server && sudo postgresql-setup --initdb$`, startPostgresHint(ospackage.DNF))
}
