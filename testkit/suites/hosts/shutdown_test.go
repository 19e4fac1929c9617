// This file tests that systemd lets the keeper finish its planned stop when the machine reboots.

//go:build hosts

package hosts

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/internal/neighbours"
)

// shipSlowWorker deploys a site and a worker. The worker takes longer to stop than the 10 s that systemd allows a container.
const shipSlowWorker = `cat >service.yaml <<'E'
drain: 60s
processes:
  web:
    run: 'echo up >$FORGEYARD_DATA/up; exec httpd -f -p $PORT -h $FORGEYARD_DATA'
    health: {http: /up}
  worker:
    run: |
      finish() { trap '' TERM; sleep 15; echo finished >>$FORGEYARD_DATA/jobs; exit; }
      trap finish TERM; echo started >>$FORGEYARD_DATA/jobs; while :; do sleep 1; done
E
echo '{name: shop/production, hosts: [here], domains: [shop.example.org], tls: none, rollout: {watch: 0s}}' | forgeyard env set -
forgeyard ship shop/production --image /srv/share/box.tar`

// withoutShutdownOrder is a script that removes the shutdown ordering from the systemd units, so that they match those of Forgeyard 0.8.0.
const withoutShutdownOrder = `systemctl stop forgeyard-runtime.target; cd /etc/systemd/system
rm forgeyard-runtime.target *.d/forgeyard-runtime.conf forgeyard-keeper.service.d/10-stop.conf; systemctl daemon-reload`

func TestRebootWaitsForTheBalancerAndTheDrain(t *testing.T) {
	const saveImage = "\nRUNTIME save -o /srv/share/box.tar localhost/box; chmod 644 /srv/share/box.tar"
	for runtime, c := range map[string]struct{ packages, prepare string }{
		"podman": {serverPackages, neighbours.Podman + packTree + "\npodman import -q -c 'ENV PATH=/bin' /srv/tree.tar localhost/box"},
		"docker": {dockerPackages, strings.Replace(labDocker, "cgroupdriver=cgroupfs", "cgroupdriver=systemd", 1)},
	} {
		t.Run(runtime, func(t *testing.T) {
			const server = 11
			l := newLab(t, c.packages)
			l.boot(server)
			l.root(server, c.prepare+strings.Replace(saveImage, "RUNTIME", runtime, 1))
			l.run(`forgeyard init --daemon 10.0.0.11 --deploy-host 10.0.0.11 --cas file:///var/lib/store \
    --postgres postgres://admin:PASSWORD@db.example.org/postgres
forgeyard fleet add deploy-host 10.0.0.11 --label here`)
			l.root(server, withoutShutdownOrder)
			l.run(shipSlowWorker)

			t.Log("fleet apply brings the order of the shutdown and the PROXY protocol to services that run already")
			keeper, _ := l.process(server, "forgeyard-keeper")
			l.run("echo 'proxy_protocol: [10.0.0.2]' >>fleet/fleet.yaml; forgeyard fleet plan; forgeyard fleet apply")
			require.Contains(t, l.run("forgeyard fleet plan"), "up to date")
			const visit = "curl -sSf -m 5 --haproxy-clientip 192.0.2.7 -H 'Host: shop.example.org' 10.0.0.11/up"
			l.await(visit)
			l.await("forgeyard env logs shop/production --requests | grep 192.0.2.7")
			now, _ := l.process(server, "forgeyard-keeper")
			require.Equal(t, keeper, now)

			t.Log("the site answers for as long as a balancer needs to remove the host")
			const check = "curl -s -m 5 -H Host: 10.0.0.11" + model.ReadyPath
			require.Equal(t, "ready\n", l.run(check))
			pid, err := os.ReadFile(filepath.Join(l.dir, "run", "11.pid"))
			require.NoError(t, err)
			l.root(server, "systemd-run --on-active=1 --timer-property=AccuracySec=1ms systemctl reboot")
			l.run("until " + check + " | grep stopping; do ((SECONDS < 60)); sleep .2; done\n" +
				"SECONDS=0; while ((SECONDS < 15)); do " + visit + "; " + check + " | grep stopping; sleep 1; done")
			l.must(l.script("hub", "timeout", "180", "tail", "--pid", strings.TrimSpace(string(pid)), "-f", "/dev/null"))
			jobs, err := os.ReadFile(filepath.Join(l.dir, "hosts/11/upper/var/lib/forgeyard-host/environments/shop/production/data/jobs"))
			require.NoError(t, err)
			require.Equal(t, "started\nfinished\n", string(jobs))
		})
	}
}
