//go:build e2e

// This file installs a fleet whose console has a public name, and measures forgeyard ship through that name.

package install

import (
	"os"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/internal/pushes"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// asColleague is a shell command prefix that runs forgeyard as a colleague whose only credential is a
// token. It uses a private mount namespace, in which a custom /etc/hosts replaces DNS.
const asColleague = `unshare -m sh -ec 'mount --bind hosts /etc/hosts; exec forgeyard "$@" --token-file colleague.token' - `

// These flags make the CLI reach the API through its public name or directly at a daemon's port. The
// name ends in .localhost, so the fleet signs its certificate itself.
const (
	throughName = " --endpoint https://console.localhost --ca local-ca.crt"
	throughPort = " --endpoint https://10.0.0.11:7480 --ca fleet/pki/api-ca.crt"
)

func newPublicSite(t testing.TB) *site {
	if os.Geteuid() != 0 {
		sample.Unavailable(t, "the keeper's unit runs as root")
	}
	s := newSite(t)
	s.run("forgeyard init --daemon 10.0.0.11 --deploy-host 10.0.0.31 --console console.localhost --cas file:///mnt/shared/forgeyard" + adminURL)
	// The test site cannot create user accounts, and all its simulated machines share the real machine's ports.
	s.run(`sed -i 's/^keeper_flags:.*/keeper_flags: [--bind, 10.0.0.31]/' fleet/fleet.yaml
echo '10.0.0.31 console.localhost' >hosts
sed -i 's/--link-user forgeyard-host/--link-user nobody --bind 10.0.0.31/' fleet/hosts/10.0.0.31/forgeyard-keeper.service; fleet/install.sh`)
	s.await(asAdmin + "forgeyard domain list | grep 'console.localhost *ready'")
	s.run(asAdmin + `forgeyard domain list -o json | jq -r .local_authority >local-ca.crt
forgeyard host label 10.0.0.31 env=production
echo '{name: shop/production, hosts: [env=production], listen: ":8080"}' | forgeyard env set -
forgeyard token create colleague --developer shop --out colleague.token`)
	return s
}

func TestPublicConsoleDomainProxiesToDaemonsOverTLS(t *testing.T) {
	t.Parallel()
	s := newPublicSite(t)
	require.Contains(t, s.run(asColleague+"env list"+throughName), "shop/production")
	s.refuses("curl -sS --fail-with-body --cacert local-ca.crt --cert fleet/admin/admin.crt --key fleet/admin/admin.key "+
		"--resolve console.localhost:443:10.0.0.31 https://console.localhost/v1/environments", "FY-AUTH-001")

	t.Log("an address list restricts the name, and not the daemon's own port")
	s.run(`sed -i 's/console: (/&addresses: ["203.0.113.7"], /' fleet/settings.ron; forgeyard fleet apply 10.0.0.11`)
	s.refuses(asColleague+"env list"+throughName, "FY-AUTH-040")
	s.run(asColleague + "env list" + throughPort)

	t.Log("the console cannot be given the name of an application")
	s.run(asAdmin + "echo '{name: shop/production, hosts: [env=production], domains: [shop.localhost]}' | forgeyard env set -")
	s.refuses("forgeyard init --daemon 10.0.0.11 --console shop.localhost", "is a domain of shop/production")
	s.refuses("sed -i s/console.localhost/shop.localhost/ fleet/settings.ron; forgeyard fleet apply", "is a domain of shop/production")
}

// BenchmarkShipPublicName times `forgeyard ship` through the console's public name and directly. It leaves out the
// rollout, which takes equally long either way.
func BenchmarkShipPublicName(b *testing.B) {
	const rounds = 7
	s, took := newPublicSite(b), map[string][]time.Duration{}
	s.run("echo 'port: 80' >service.yaml")
	for range rounds {
		for _, way := range []string{throughPort, throughName} {
			s.run(pushes.ArchiveScript(231))
			began := time.Now()
			s.run(asColleague + "ship shop/production --commit none --no-deploy --image shop.tar" + way)
			took[way] = append(took[way], time.Since(began))
		}
	}
	median := func(way string) float64 {
		return float64(slices.Sorted(slices.Values(took[way]))[rounds/2].Milliseconds())
	}
	b.Log(took)
	b.ReportMetric(median(throughPort), "7480-ms")
	b.ReportMetric(median(throughName), "443-ms")
	b.ReportMetric(median(throughName)/median(throughPort), "x-7480")
	b.ReportMetric(0, "ns/op")
}
