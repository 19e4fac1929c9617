//go:build e2e

// This file tests the commands that Forgeyard suggests during a CA rotation, in doctor's findings and
// during a restore. It runs them exactly as printed, and checks that a deployed website keeps its data.

package install

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/sample"
)

// newShop installs a fleet with a daemon at 10.0.0.11, and deploys a website on the given host. The
// website's volume contains the word "monday", and has been backed up.
func newShop(t *testing.T, host string) backupSite {
	if os.Geteuid() != 0 {
		sample.Unavailable(t, "the keeper's unit runs as root")
	}
	t.Parallel()
	s := newBackupSite(t, debianRestic(t))
	s.init("--daemon 10.0.0.11 --deploy-host " + host)
	s.run("host=" + host + " repository=" + s.repository + `-shop
		sed -i 's/--users --link-user forgeyard-host//' fleet/hosts/$host/forgeyard-keeper.service; forgeyard fleet apply; . fleet/env
		forgeyard host label $host env=production
		echo "{name: shop/production, hosts: [env=production], listen: '10.0.0.99:8080', rollout: {watch: 0s}, backup: {repository: '$repository',
			cron: '0 $(date -u -d '12 hours' +%-H) * * *', secrets: [RESTIC_PASSWORD, AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY]}}" | xargs -d '\n' | forgeyard env set -
		forgeyard secret import backup.env --env shop/production
		echo '{run: "exec busybox httpd -f -p 127.0.0.1:$PORT -h files", volumes: {files: files}, health: {steady: 0s}, drain: 1s}' >service.yaml
		forgeyard release create shop 1 --file service.yaml; forgeyard env deploy shop/production 1 --wait
		forgeyard env exec shop/production -- sh -c 'echo monday >files/rows'; forgeyard env backup shop/production --init`)
	return s
}

const hasRows = "curl -sSf 10.0.0.99:8080/rows | grep monday"

// advised returns the text that the pattern's first group matches in a command's output.
func (s backupSite) advised(out, pattern string) string {
	s.t.Helper()
	match := regexp.MustCompile(pattern).FindStringSubmatch(out)
	require.NotNil(s.t, match, out)
	return match[1]
}

// nextCommands returns the commands that the output suggests under its last "next:" heading, changed so that they answer yes to any prompt.
func (s backupSite) nextCommands(out string) string {
	s.t.Helper()
	commands := s.advised(out, `(?s:.*)next:\n((?:  .*\n)+)`)
	return strings.NewReplacer("rotate finish", "rotate finish --yes", "env restore", "env restore --yes").Replace(commands)
}

func (s backupSite) fails(script string) string {
	s.t.Helper()
	out, err := s.try(script)
	require.Error(s.t, err, out)
	return out
}

func TestCARotationWarnsAboutAnOfflineHostWithVolumes(t *testing.T) {
	s := newShop(t, "10.0.0.31")
	s.run("mv fleet 'our fleet'") // The advice must name and quote the folder.
	const admin, authority = ". 'our fleet/env'; ", " --dir 'our fleet/pki'"
	switchOff := func() {
		s.stopUnit(s.root(31), "forgeyard-keeper.service")
		s.kill(31)
		s.hook("ssh", `case "$*" in *.31\ sh*) echo no route >&2; exit 255 ;; esac`)
		s.await(admin + "forgeyard host list | grep absent")
	}
	switchOn := func() {
		s.hook("ssh", "")
		s.run("for unit in keeper host; do DESTDIR=$SITE/10.0.0.31 systemctl enable forgeyard-$unit.service; done")
	}
	switched := s.run(s.nextCommands(s.run("forgeyard pki rotate start" + authority)))
	switchOff()
	s.refuses(admin+s.nextCommands(switched), "FY-FLEET-008")
	s.refuses(admin+"forgeyard fleet apply", "FY-FLEET-008")
	s.run(admin + "forgeyard fleet apply --absent 1")
	const finish = admin + "forgeyard pki rotate finish --yes" + authority
	refusal := s.fails(finish)
	require.Contains(t, refusal, "would stop their services that have volumes: "+s.subnet+"31")
	switchOn()
	s.run(admin + s.nextCommands(s.run(admin+s.advised(refusal, `after: (.*\n)`)+finish)))
	s.await(hasRows)
	require.Equal(t, "1\n", s.run("grep -c BEGIN 10.0.0.31/etc/forgeyard-host/ca.crt"))

	t.Log("a host that --force has cut off comes back by doctor's advice")
	s.run(s.nextCommands(s.run("forgeyard pki rotate start" + authority)))
	switchOff()
	s.run(admin + "forgeyard fleet renew --absent 1; " + finish + " --force")
	switchOn()
	s.await(admin + "forgeyard cluster doctor | tee report | grep FY-SVC-055 && ! " + hasRows)
	s.run(admin + s.advised(s.run("cat report"), `so run:\s+([a-z ]+)`))
	s.await(hasRows)
}

func TestFollowingThePrintedAdviceRecoversAServer(t *testing.T) {
	s := newShop(t, "10.0.0.11")
	const sites = `(?m)^[\d.]+ serves shop/production$`
	require.Regexp(t, sites, s.fails("forgeyard fleet remove --all"))
	report := func(code string) string {
		s.await(asAdmin + "forgeyard cluster doctor | tee report | grep " + code)
		return s.run("cat report")
	}
	const target = "10.0.0.11/etc/systemd/system/forgeyard-runtime.target"
	s.run("rm " + target)
	s.run(s.advised(report("FY-CHECK-074"), `own release, run:\s+(.*\n)`) + "test -e " + target)

	s.run(asAdmin + "forgeyard token create ci --permission cluster.read; rm 10.0.0.11/var/lib/forgeyard/raft/raft.db")
	exported := s.run(asAdmin + s.advised(report("FY-CHECK-073"), `save its state:\s+([a-z. ]+)`))
	s.stopDaemon(11)
	s.await("forgeyard cluster snapshot import raft.snapshot --config 10.0.0.11/forgeyard.ron" +
		" --sha256 " + s.advised(exported, `sha256 +(\w+)`) + " --confirm " + s.advised(exported, `cluster +(\w+)`))
	s.run("forgeyard fleet apply; " + hasRows)
	require.Contains(t, s.run(asAdmin+"forgeyard token list"), "cluster.read")
	require.NotRegexp(t, "FY-CHECK-07[34]", report("passed"))

	s.setUpBackup()
	s.stopUnit(s.root(11), "forgeyard-keeper.service")
	s.lose(11)
	restored := s.run("rm -r 10.0.0.11; " + restore + " --dir 'new fleet'")
	s.fails(hasRows)
	s.run(s.nextCommands(restored) + hasRows)
	removed := s.run(". 'new fleet/env'; forgeyard env stop shop/production --yes --wait; forgeyard fleet remove --all --yes")
	require.Regexp(t, `(?m)^[\d.]+ serves no site$`, removed)
}
