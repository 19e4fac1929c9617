// This file tests that agents and hosts use Docker's engine under the units that the installer writes.

//go:build hosts

package hosts

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// labDocker is a script that adapts Docker to the lab's hosts, and imports an image.
const labDocker = `mkdir -p /etc/docker; echo '{"storage-driver": "vfs", "iptables": false, "exec-opts": ["native.cgroupdriver=cgroupfs"]}' >/etc/docker/daemon.json
systemctl stop docker.socket docker; systemctl reset-failed; systemctl start docker || { journalctl -n 30 -u docker -u containerd; exit 1; }
` + packTree + `
docker import -c 'ENV PATH=/bin' /srv/tree.tar localhost/box`

func TestDockerWorksUnderTheInstalledSystemdUnits(t *testing.T) {
	l := newLab(t, dockerPackages)
	const dockerAgent = 22
	l.boot(11, 12, 13, agent, dockerAgent, web)
	l.root(agent, labDocker)
	l.root(dockerAgent, labDocker)
	l.root(web, strings.Replace(labDocker, `"iptables": false, `, "", 1)+"\ndocker save -o /srv/share/image localhost/box; chmod 644 /srv/share/image; docker rmi localhost/box")
	l.run(l.manual("install", "A fleet", "sh"))
	require.Contains(t, l.run("forgeyard run exec -- sh -c 'docker ps 2>&1 || true'"), "permission denied")

	t.Log("the listed agents get access, and the plan says what that access means")
	l.run("forgeyard fleet add agent 10.0.0.22; sed -i '/^agent_flags:/,$d; /^docker_access:/d' fleet/fleet.yaml")
	out := l.run("cat >>fleet/fleet.yaml <<'E'\n" + l.manual("reference/agents", "Docker", "yaml") + "E\nforgeyard fleet plan")
	require.Contains(t, out, "its jobs can become root on this machine")
	require.NotContains(t, out, "warning")
	l.run("forgeyard fleet apply")
	require.Equal(t, "\ndocker\n", l.root(agent, "for unit in agent trusted; do systemctl show --value -p SupplementaryGroups forgeyard-$unit; done"))
	out = l.run(`cat >boxed.yaml <<'E'
jobs:
  boxed:
    image: localhost/box
    services: {db: {image: localhost/box, port: 8000, argv: [httpd, -f, -p, "8000", -h, /bin]}}
    run: 'busybox wget -qO /dev/null $DB_HOST:$DB_PORT/sh && echo "reached port $DB_PORT"'
E
mkdir empty; cd empty; status=0; forgeyard run submit ../boxed.yaml --wait || status=$?
forgeyard run logs $(forgeyard run list -o name | head -1); exit $status`)
	require.Regexp(t, `reached port \d+`, out)

	t.Log("a service in a container comes back after Docker has restarted")
	l.run(l.manual("hosts", "Set up a host", "sh") + `forgeyard host label 10.0.0.31 env=production
mkdir boxed; cp /srv/share/image boxed/image
cat >boxed/service.yaml <<'E'
image: image
run: [/bin/sh, -c, 'echo up >$FORGEYARD_DATA/up; exec httpd -f -p $PORT -h $FORGEYARD_DATA']
health: {http: /up}
E
printf 'name: shop/production\nhosts: [env=production]\nlisten: ":8080"\nrollout: {watch: 0s}\n' >production.yaml
forgeyard env set production.yaml; forgeyard release create shop 1 --file boxed; forgeyard env deploy shop/production 1 --wait`)
	const serves = "curl -sf 10.0.0.31:8080/up"
	l.await(serves)
	before := l.root(web, "docker ps --quiet")
	l.root(web, "systemctl restart docker")
	l.await(serves)
	require.NotEqual(t, before, l.root(web, "docker ps --quiet"))

	t.Log("after a reload of the firewall, the keeper restarts Docker, but not while that would stop another container")
	// Reaching other machines from a container needs Docker's masquerading (NAT) rules.
	const reachesOthers = "forgeyard env exec shop/production -- busybox nc -w 2 10.0.0.1 5432"
	l.await(reachesOthers)
	l.root(web, "docker run --detach --name foreign $(docker images --quiet | head -1) busybox sleep 600")
	l.root(web, "for table in nat filter; do iptables -t $table -F; iptables -t $table -X; done")
	_, err := l.try(reachesOthers)
	require.Error(t, err)
	l.awaitFor(time.Minute, "forgeyard env status shop/production | tr -s ' \n' ' ' | grep 'systemctl restart docker, which also stops foreign'")
	l.run(serves)
	l.root(web, "docker rm --force foreign")
	// Wait for the firewall warning to clear before using `env exec`. Like the foreign container, a running command would postpone Docker's restart.
	l.awaitFor(time.Minute, "forgeyard env status shop/production >status && ! grep firewall status")
	l.awaitFor(time.Minute, serves+" && "+reachesOthers)
}
