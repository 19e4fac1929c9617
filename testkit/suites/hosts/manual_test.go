// This file tests the life of a fleet by the manual, from the first install to the uninstall.

//go:build hosts

package hosts

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const (
	agent, web = 21, 31
	daemonUnit = "forgeyard"
	healthy    = `forgeyard cluster status --strict -o json | grep -q '"voters_healthy": 3'`
)

func TestManualWorksFromInstallToUninstall(t *testing.T) {
	l := newLab(t)
	l.boot(11, 12, 13, agent, web)
	l.root(12, "useradd --system taken-1; useradd --system taken-2")
	l.root(13, "useradd --system --uid 700 taken")
	for _, step := range []struct {
		name string
		do   func(*lab)
	}{
		{"install", install}, {"a service", deployService}, {"a setting", changeSetting}, {"secrets of agents", agentSecrets}, {"upgrade", upgrade},
		{"a late mount", reboot}, {"renewal", renew}, {"replacement", replace}, {"uninstall", uninstall},
	} {
		if !t.Run(step.name, func(t *testing.T) { step.do(l.in(t)) }) {
			return
		}
	}
}

func install(l *lab) {
	page := strings.Replace(l.manual("install", "A fleet", "sh"), "postgres://admin:PASSWORD@db.example.org/postgres",
		"'postgres://admin:PASSWORD@db.example.org/postgres?sslmode=verify-full&sslrootcert=db.crt'", 1)
	require.Contains(l.t, l.run("umask 077\n"+page), "\nhello from the fleet\n")
	l.run(healthy + "; rm db.crt")
	for _, host := range []int{11, 12, 13} {
		require.Equal(l.t, "701\n", l.root(host, "id -u forgeyard"))
	}
	require.Contains(l.t, l.run("ssh 10.0.0.12 sudo forgeyard cluster status"), "HEALTHY")
	require.Equal(l.t, 4, strings.Count(l.run("forgeyard fleet plan"), "up to date"))
	l.refuses("ssh 10.0.0.11 sudo runuser -u forgeyard -- ssh -o BatchMode=yes 10.0.0.12 true", "Permission denied")
}

func deployService(l *lab) {
	deployServiceWith(l, strings.NewReplacer("host-1", "10.0.0.31", "host-2", "10.0.0.31").Replace(l.manual("services", "A first deployment", "sh")))
}

// deployServiceWith adds a host, writes the files of the manual's first service, and runs the commands that deploy it.
func deployServiceWith(l *lab, commands string) {
	l.run(l.manual("hosts", "Set up a host", "sh"))
	l.run(`printf '#!/bin/sh\necho up >$HOME/up; exec busybox httpd -f -p 127.0.0.1:$PORT -h $HOME\n' >shop; chmod +x shop
cat >service.yaml <<'E'
` + l.manual("services", "A first deployment", "yaml") + `E
printf 'name: shop/production\nhosts: [env=production]\nlisten: ":8080"\n' >production.yaml
` + commands)
	require.Equal(l.t, "up\n", l.run("curl -sf 10.0.0.31:8080/up"))
}

func changeSetting(l *lab) {
	before, _ := l.process(12, daemonUnit)
	out := l.run(l.manual("operations", "Change a setting", "sh"))
	require.Contains(l.t, out, "+ log: (level: Debug),")
	after, _ := l.process(12, daemonUnit)
	require.NotEqual(l.t, before, after)
	require.Contains(l.t, l.root(12, "forgeyard config show | grep level"), "ebug")

	l.t.Log("an edit on a host is not overwritten unasked")
	l.root(13, "echo '// ours' >>/etc/forgeyard/forgeyard.ron")
	require.Contains(l.t, l.run("forgeyard fleet apply"), "edited there")
	l.refuses("sed -i 's/level: Debug/level: Info/' fleet/settings.ron; forgeyard fleet apply", "was edited on the machine")
	l.root(13, "grep -q ours /etc/forgeyard/forgeyard.ron")

	l.t.Log("a wrong setting stops at one daemon at most, with its error")
	l.run("cp fleet/settings.ron good.ron")
	l.refuses("sed -i 's/level: Info/levle: Info/' fleet/settings.ron; forgeyard fleet apply --overwrite", "settings.ron:")
	l.refuses("sed 's/api.key/missing.key/' good.ron >fleet/settings.ron; forgeyard fleet apply --overwrite", "missing.key")
	l.run(healthy)
	l.refuses(`sed 's/"${LISTEN}:7480"/"10.0.0.99:7480"/' good.ron >fleet/settings.ron; forgeyard fleet apply --overwrite`, "cannot assign requested address")
	l.run("forgeyard run exec -- true; cp good.ron fleet/settings.ron; forgeyard fleet apply --overwrite")
	l.await(healthy)
}

// agentSecrets tests an agent's --secrets-dir flag. Removing the flag must delete the machine's copy
// of the secrets, even if an earlier Forgeyard version made the copy.
func agentSecrets(l *lab) {
	const find = "grep -rl a-secret-value /etc/forgeyard-agent /var/lib/forgeyard-agent /opt/forgeyard/installed || true"
	l.run("cp fleet/fleet.yaml plain.yaml; mkdir -p fleet/files/agent/secrets; echo a-secret-value >fleet/files/agent/secrets/TOKEN; forgeyard fleet apply")
	require.Empty(l.t, l.root(agent, find), "an agent without --secrets-dir")
	l.run(`sed '/^agent_flags:/,$d' plain.yaml >fleet/fleet.yaml
echo 'agent_flags: {10.0.0.21: [--secrets-dir, /etc/forgeyard-agent/secrets]}' >>fleet/fleet.yaml
forgeyard fleet apply; forgeyard run exec --secret TOKEN -- sh -c 'test -n "$TOKEN"'`)
	l.run("cp plain.yaml fleet/fleet.yaml; forgeyard fleet apply")
	require.Empty(l.t, l.root(agent, find))
}

// secure requests the service over HTTPS by its domain.
const secure = "curl -sSf -m 5 --cacert localhost.crt --connect-to ::10.0.0.31: https://shop.localhost/up"

// addDomain gives the service the domain shop.localhost, and waits until it is served over HTTPS.
func addDomain(l *lab) {
	l.run(`echo 'domains: [shop.localhost]' >>production.yaml; forgeyard env set production.yaml`)
	l.await(`forgeyard domain authority >localhost.crt && ` + secure)
}

// load is a script that sends requests to the fleet and to the service until the file "stop" exists, and counts them in the file "load".
const load = `rm -f stop load
repeat() { until [ -e stop ]; do if "${@:2}" >/dev/null 2>>errors; then echo "ok $1"; else echo "FAILED $1"; fi; sleep .1; done >>load; }
repeat job forgeyard run submit -- sleep 0.2 & repeat service curl -sSf -m 5 10.0.0.31:8080/up & repeat tls ` + secure + ` &
trap 'touch stop; wait; sort load | uniq -c; cat errors' EXIT
`

func upgrade(l *lab) {
	// Bytes appended to a binary change its digest, and nothing else.
	l.run(`mkdir new; { cat /usr/local/bin/forgeyard; echo new; } >new/forgeyard
printf '#!/bin/sh\n[ "$1" != daemon ] || { echo "this image is broken" >&2; exit 1; }\n' >broken`)
	want := strings.Fields(l.run("sha256sum new/forgeyard"))[0]
	keeper, old := l.process(web, "forgeyard-keeper")
	addDomain(l)
	service := l.root(web, "pgrep -u 60706")

	out := l.refuses(load+"forgeyard fleet upgrade broken", "runs the previous one again")
	require.Contains(l.t, out, "this image is broken")
	require.NotContains(l.t, out, "FAILED")
	for _, host := range []int{11, 12, 13} {
		_, image := l.process(host, daemonUnit)
		require.Equal(l.t, old, image)
	}

	out = l.run("forgeyard run submit --name long -- sleep 20\n" + load + l.manual("upgrades", "2. Replace the binary", "sh"))
	require.NotContains(l.t, out, "FAILED")
	require.Regexp(l.t, `\d\d ok job\n\s*\d+ ok service`, out)
	for host, unit := range map[int]string{11: daemonUnit, 12: daemonUnit, 13: daemonUnit, agent: "forgeyard-agent", web: "forgeyard-host"} {
		_, image := l.process(host, unit)
		require.Equal(l.t, want, image, unit)
	}
	after, image := l.process(web, "forgeyard-keeper")
	require.Equal(l.t, []string{keeper, want, service}, []string{after, image, l.root(web, "pgrep -u 60706")}, "the keeper has replaced itself, and no service has restarted")
	require.Contains(l.t, l.root(web, "sha256sum /proc/$(pgrep -n -u 61183)/exe"), want, "the proxy")
	require.Regexp(l.t, `\d+ ok tls`, out)
	l.await(`[ -z "$(forgeyard run list --state running --limit 200 -o name)" ]`)
	require.Regexp(l.t, `succeeded\s+1/3`, l.run("forgeyard run show $(forgeyard run list --name long -o name)"))
	require.NotContains(l.t, l.run("forgeyard fleet upgrade new/forgeyard"), "restarting")
}

func reboot(l *lab) {
	l.root(12, `echo '/srv/share /mnt/shared none bind,_netdev,nofail,x-systemd.requires=slow.service 0 0' >/etc/fstab
printf '[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=/bin/sleep 8\n' >/etc/systemd/system/slow.service
systemctl stop forgeyard; sync`)
	l.powerOff(12)
	l.boot(12)
	l.await(healthy + " && curl -sf --cacert fleet/pki/api-ca.crt https://10.0.0.12:7480/readyz")
	l.root(12, `at() { systemctl show --value -p ActiveEnterTimestampMonotonic $1; }
[ $(at forgeyard) -gt $(at mnt-shared.mount) ] && [ $(($(at mnt-shared.mount) - $(at basic.target))) -gt 7000000 ]
[ $(systemctl show --value -p NRestarts forgeyard) = 0 ]`)
}

func renew(l *lab) {
	const served = "echo | openssl s_client -connect 10.0.0.11:7480 2>/dev/null | openssl x509 -noout -serial"
	certificates := func() string {
		return l.root(11, "cat /var/lib/forgeyard/identity/node.crt") + "|" + l.root(agent, "cat /etc/forgeyard-agent/agent.crt") + "|" +
			l.root(web, "cat /etc/forgeyard-host/host.crt") + "|" + l.run("cat fleet/admin/admin.crt >admin; sha256sum admin")
	}
	before, serial := certificates(), strings.TrimSpace(l.run(served))
	process, _ := l.process(11, daemonUnit)
	l.run(l.manual("operations", "Renew certificates", "sh"))
	for certificate := range strings.SplitSeq(certificates(), "|") {
		require.NotContains(l.t, before, certificate)
	}
	l.await(fmt.Sprintf(`[ "$(%s)" != %s ]`, served, serial))
	after, _ := l.process(11, daemonUnit)
	require.Equal(l.t, process, after)
	require.Equal(l.t, "3\n", l.run(`for f in fleet/hosts/*/daemon/node.crt; do openssl x509 -noout -enddate -in $f | cut -c1-15; done | sort -u | wc -l`))

	l.run("forgeyard pki renew fleet/hosts/10.0.0.21/agent/agent.crt --dir fleet/pki; fleet/install.sh 10.0.0.21")
	require.Equal(l.t, l.run("cat fleet/hosts/10.0.0.21/agent/agent.crt"), l.root(agent, "cat /etc/forgeyard-agent/agent.crt"))
	l.await("forgeyard run exec -- true")
}

func replace(l *lab) {
	l.powerOff(13)
	l.boot(14)
	l.root(14, "useradd --system --user-group forgeyard") // Create the user with an ID that differs from that of the artifact store's owner.
	l.refuses("forgeyard fleet apply 10.0.0.13", "10.0.0.13")
	// Retry, because the command skips an unreachable machine only after the daemons have lost contact with it too.
	l.await(`forgeyard fleet apply --absent 1 >applied 2>&1 && tr -s ' \n' ' ' <applied | grep '10.0.0.13 is left out'`)
	l.run(l.manual("lost-machine", "Replace only a daemon", "sh"))
	l.await(healthy)
	_, image := l.process(14, daemonUnit)
	require.Equal(l.t, strings.Fields(l.run("sha256sum new/forgeyard"))[0], image)
	require.Contains(l.t, l.run("forgeyard run exec --artifact x=x -- sh -c 'touch x; echo replaced'"), "replaced")

	l.t.Log("the first host comes back empty, at its old address")
	l.powerOff(11)
	require.NoError(l.t, os.RemoveAll(filepath.Join(l.dir, "hosts", "11")))
	l.boot(11)
	l.refuses("forgeyard fleet apply", "has lost its data")
	l.run("forgeyard fleet remove 10.0.0.11 --lost --yes; forgeyard fleet add daemon 10.0.0.11")
	l.await(healthy)
}

func uninstall(l *lab) {
	l.run("forgeyard fleet remove 10.0.0.21 --yes")
	require.NotContains(l.t, l.run("forgeyard agents list"), "10.0.0.21")
	l.refuses("forgeyard fleet remove 10.0.0.31 --yes", "still serves")
	l.run(l.manual("operations", "Uninstall", "sh"))
	for _, host := range []int{11, 12, 14, agent, web} {
		require.Empty(l.t, l.root(host, `find /etc /opt /usr/local /var/lib -name 'forgeyard*' -prune ! -path /var/lib/forgeyard-host -print
grep forgeyard /etc/passwd || true; pgrep -l 'current|busybox' || true`))
	}
	l.root(web, "test -e /var/lib/forgeyard-host/environments/shop/production/data/up")
	require.FileExists(l.t, filepath.Join(l.dir, "share", "forgeyard", "cluster"))
}
