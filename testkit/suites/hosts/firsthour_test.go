// This file has the first part of TestOneServerByTheGuide. It installs the package, and runs the README's three commands and a newcomer's typical mistakes.

//go:build hosts

package hosts

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/scenario"
)

// commandLine matches a command with its continuation lines, which follow a backslash or a pipe.
var commandLine = regexp.MustCompile(`(?:.*(?:\\|\| *(?:#.*)?)\n)*.+\n`)

func commandsOf(script string) []string { return commandLine.FindAllString(script, -1) }

func (l *lab) readmeCommands() string {
	return l.manual("../README", "From a new server to HTTPS", "sh")
}

func (s *oneServer) requireTenCommands() {
	require.Equal(s.t, s.readmeCommands(), s.manual("server", "Install", "sh"))
	total := 0
	for _, heading := range []string{"Install", "Add a database", "Deploy", "Add alarms", "Back up"} {
		script := s.manual("server", heading, "sh")
		require.NotRegexp(s.t, `;|&&`, script)
		require.LessOrEqual(s.t, len(commandsOf(script)), 3, heading)
		total += len(commandsOf(script))
	}
	require.LessOrEqual(s.t, total, 10)
	require.Len(s.t, regexp.MustCompile("```(ini|yaml|ron)").FindAllString(s.page("server"), -1), 1, "files to write by hand")
}

// deb holds the package, which all tests share because compressing it is slow.
var deb struct {
	sync.Mutex
	content []byte
}

// buildPackage packages the binary under test with `make dist`, and returns the contents of the .deb file.
func (l *lab) buildPackage() []byte {
	deb.Lock()
	defer deb.Unlock()
	if deb.content == nil {
		folder := l.t.TempDir()
		out, err := exec.Command("make", "-C", "../../..", "dist", "BINARY="+scenario.Binary(l.t), "FORMATS=deb", "DIST="+folder).CombinedOutput()
		l.must(string(out), err)
		files, err := filepath.Glob(filepath.Join(folder, "*.deb"))
		require.NoError(l.t, err)
		require.Len(l.t, files, 1)
		deb.content, err = os.ReadFile(files[0])
		require.NoError(l.t, err)
	}
	return deb.content
}

// bringPackage removes the forgeyard binary from the server, and copies the Debian package there without installing it.
func (l *lab) bringPackage() {
	require.NoError(l.t, os.WriteFile(filepath.Join(l.dir, "share", "forgeyard_lab.deb"), l.buildPackage(), 0o644))
	l.run("sudo rm -f /usr/local/bin/forgeyard; cp /srv/share/*.deb .; if command -v go forgeyard; then exit 1; fi")
}

// firstHourWithMistakes runs each of the README's commands in a new shell. Before each one, it makes
// the mistakes that a new user could make at that point.
func (s *oneServer) firstHourWithMistakes() {
	commands := commandsOf(s.inLab.Replace(s.readmeCommands()))
	require.Len(s.t, commands, 3)
	install, initServer, ship := commands[0], commands[1], commands[2]
	s.bringPackage()
	s.run(install + `test -z "$(pgrep forgeyard)"; cd /usr/share; test -s doc/forgeyard/licenses/go/LICENSE; bash -n bash-completion/completions/forgeyard`)
	s.run("command -v psql; command -v restic; if command -v podman; then exit 1; fi")

	s.refuses(strings.Replace(initServer, serverName, "typo.example.org", 1), "create an A record")
	s.refuses(strings.Replace(initServer, serverName, "second.example.org", 1), "correct its A and AAAA records")
	s.root(s.shell, "systemd-run --unit other busybox httpd -f -p 80; until ss -Hlnt | grep -q ':80 '; do sleep .1; done")
	s.refuses(initServer, "TCP port 80 is in use by busybox")
	s.root(s.shell, "systemctl stop other postgresql@17-main; mv /usr/bin/psql /usr/bin/psql.away")
	s.refuses(initServer, "sudo apt-get install postgresql")
	s.root(s.shell, "mv /usr/bin/psql.away /usr/bin/psql")
	s.refuses(initServer, "sudo systemctl enable --now postgresql")
	s.root(s.shell, "systemctl start postgresql; until pg_isready -q; do sleep .2; done; test ! -e ~installer/fleet")
	require.Regexp(s.t, `(?s)Docker runs the services here.*still missing for production:\n  backups:.*a chat.*a heartbeat`, s.run(initServer))
	require.Equal(s.t, "forgeyard_app\nforgeyard_owner\n",
		s.root(s.shell, `runuser -u postgres -- psql -Atc "SELECT rolname FROM pg_roles WHERE rolname ~ 'forgeyard' ORDER BY 1"`))

	s.root(outside, `cd /srv/share; tar -cf /tmp/small.tar -C /etc hostname
podman import -q /tmp/small.tar localhost/none; podman import -q -c 'EXPOSE 80' -c 'EXPOSE 3000' /tmp/small.tar localhost/several
for image in none several; do podman save -q -o $image.tar localhost/$image; done; chmod 644 *.tar`)
	s.refuses("cp /srv/share/none.tar shop.tar\n"+ship, "exposes no TCP port")
	s.refuses("cp /srv/share/several.tar shop.tar\n"+ship, "--port 80")
	s.refuses("cp /srv/share/first.tar shop.tar\n"+strings.Replace(ship, "shop.example.org", "typo.example.org", 1), "create an A record")
	require.Empty(s.t, s.run("forgeyard env list -o name"))
	require.Contains(s.t, s.run(ship), "answers at https://shop.example.org")
	require.Equal(s.t, "first\n", s.outside.run(visit+"/up"))
	s.run(pays)

	s.t.Log("the commands can be repeated, also in another directory and after a reboot")
	s.requireHarmless(install + initServer + ship + "cd /tmp\n" + initServer + "forgeyard fleet plan; test ! -e fleet")
	s.cutPowerAndBoot()
	s.outside.await(visit + "/up")
	s.await("cd /; forgeyard host list | grep present")
	s.run(pays)

	s.t.Log("a reload of the firewall needs a restart of Docker, which is left to the user because of the foreign container")
	s.run(reloadFirewall)
	advice := s.awaitWarning("shop/production", "which also stops foreign")
	s.requireForeignUntouched()
	s.runAdvice(advice)
	s.foreign = s.foreignStart()
	s.await(pays)
	s.awaitNoWarning("shop/production")
	s.outside.await(visit + "/up")

	s.t.Log("they also work for root, whose commands use the daemon's socket")
	asRoot := s.root(s.shell, "cd ~installer; mkdir -p ~/.config; cp -r .config/forgeyard ~/.config\n"+ship+"forgeyard console")
	require.Contains(s.t, asRoot, "https://server.example.org:7480/console/")
}

// requireHarmless checks that a script restarts no systemd unit and no container, and starts no rollout.
func (s *oneServer) requireHarmless(script string) {
	const state = `systemctl show -p InvocationID forgeyard forgeyard-keeper forgeyard-host; docker ps -q | sort
for name in $(forgeyard env list -o name); do forgeyard env history $name -o name; done`
	before := s.root(s.shell, state)
	s.run(script)
	require.Equal(s.t, before, s.root(s.shell, state))
}

// repeatGuide runs the guide's commands a second time. It runs the database's recipe without its password file, as in a fresh Git checkout.
func (s *oneServer) repeatGuide() {
	s.requireHarmless("rm -r postgres/secrets\n" + s.guide("Add a database") + s.guide("Deploy") + s.guide("Add alarms") + s.guide("Back up"))
	require.Equal(s.t, "1\n", s.outside.run(visit+"/cgi-bin/orders"))
	s.refuses("cd /tmp; forgeyard ship shop/production --image ~/shop.tar --domain shop.example.org", "run the command in the folder that has it")
}

// removePackage removes Forgeyard's Debian package from the server, and keeps Podman. The test's next reboot shows that the server still works.
func (s *oneServer) removePackage() {
	s.requireHarmless("sudo apt-get purge forgeyard; sudo apt-get autoremove; test ! -e /usr/bin/forgeyard; command -v restic; sudo apt-get install podman")
	require.Equal(s.t, "1\n", s.outside.run(visit+"/cgi-bin/orders"))
}
