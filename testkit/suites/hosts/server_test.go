// This file tests the guides "One server in production" and "Deploy from your own CI". It sets up HTTPS on a server
// that is already in use, recovers twice from losing that server, covers its first month, and adds a second host.

//go:build hosts

package hosts

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"

	"github.com/forgeyard/forgeyard/testkit/internal/neighbours"
	"github.com/forgeyard/forgeyard/testkit/scenario"
)

const (
	serverName = "server.example.org"
	savedFiles = "/srv/share/saved.tar"
	visit      = "curl -sSf -m 20 --cacert /srv/share/visitors.crt https://shop.example.org"
	// buildShop is a shell command that stands in for `docker build` in a CI job. It is a format string,
	// whose argument is the text that the image serves at /up.
	buildShop = `podman import -q -c 'ENV PATH=/bin' -c 'STOPSIGNAL SIGKILL' -c 'EXPOSE 3000' \
    -c 'CMD ["sh", "-c", "echo %s >/www/up; exec httpd -f -u 33:33 -p 3000 -h /www"]' /srv/share/tree.tar localhost/shop:ci` + "\n"
	useLabAuthority   = `sed -i '/acme:/s|https://[^"]*|` + acmeDirectory + `|' fleet/settings.ron; `
	servedCertificate = "echo | openssl s_client -connect shop.example.org:443 2>/dev/null | openssl x509 -noout -fingerprint"
)

// oneServer is a test lab in which the operator's commands run on the fleet's single server.
type oneServer struct {
	*lab
	name    string // the DNS name of the current server
	outside *lab
	inLab   *strings.Replacer
	saved   []string // the purchases that the example shop confirmed before a backup
	// foreign is the start time of a Docker container that does not belong to Forgeyard. It is set only if
	// the test simulates a rented server that already runs Docker.
	foreign string

	withoutVolume bool
	withNode      bool // if true, use the application from package neighbours instead of the CGI scripts
}

func TestOneServerByTheGuide(t *testing.T) {
	t.Parallel()
	l := newEmptyLab(t, operator, serverPackages)
	l.rent(operator, dockerServer)
	l.startPayments()
	s := newOneServer(l)
	s.startForeign()
	s.foreign = s.foreignStart()
	s.requireTenCommands()
	s.firstHourWithMistakes()
	s.addDatabaseAndAlarms()
	s.refuses("forgeyard env backup shop/production --init --secrets - <<<RESTIC_PASSWORD=alone", "has no value for AWS_ACCESS_KEY_ID")
	s.backUp()
	s.repeatGuide()
	s.drill()
	s.removePackage()

	t.Log("everything starts again after a power cut")
	s.cutPowerAndBoot()
	s.outside.await(visit + "/cgi-bin/orders | grep -x 1")
	s.await("forgeyard host list | grep present")
	s.run(pays)
	s.requireDockerStays()

	t.Log("a CI job and a colleague have only their tokens and port 443")
	s.nameConsole()
	s.run(s.manual("ci", "A token for the job", "sh") + "sudo install -m 644 shop-ci.token service.yaml /srv/share")
	s.workAsColleague()
	s.runJob("second", s.gitlabJob())
	s.run(s.teamGuide("When a colleague leaves"))
	refusal := s.outside.refuses(colleagueAsks, "FY-AUTH")
	s.outside.await("grep '^10.0.0.2 ' /srv/ping")
	certificate := s.outside.run(servedCertificate)

	t.Log("the server is lost, and a new one has its name and another address")
	s.destroyUnderWrites()
	s.replaceServer(3, serverName)
	recovery := s.guide("When the server is lost")
	steps := commandsOf(recovery)
	require.Len(t, steps, 2)
	s.run(steps[0])
	s.restoreDespiteKills(steps[1])
	s.requireApplication("second", certificate)
	require.Equal(t, refusal, s.outside.refuses(colleagueAsks, "FY-AUTH"))
	s.run("forgeyard env rollback shop/production --wait")
	require.Equal(t, "first\n", s.outside.run(visit+"/up"), "the release of before the loss")
	s.runJob("third", s.githubJob())
	s.drill()
	s.requireWatched()

	t.Log("the restored fleet backs itself up, and comes back on a server of another name")
	s.run("forgeyard fleet backup; forgeyard fleet backup --list; forgeyard cluster status")
	s.destroyUnderWrites()
	s.replaceServer(4, "new.example.org")
	// The new server is behind NAT, so its name resolves to an address that is on none of its interfaces.
	s.root(s.shell, "sed -i 's/^10.0.0.4 new.example.org/203.0.113.4 new.example.org\\n10.0.0.4/' /etc/hosts")
	restored := s.run(strings.Replace(recovery, "--data", "--replace "+serverName+"="+s.name, 1))
	printed := regexp.MustCompile(`(?m)forgeyard env restore .*$`).FindAllString(restored, -1)
	require.Len(t, printed, 2)
	s.requireHomesWait()
	s.run(strings.Join(printed, " --yes\n") + " --yes")
	s.admitToDatabase("shop/production")
	s.requireApplication("third", certificate)
	s.renameConsole(restored)
	s.requireWatched()

	s.firstMonth(5)
	s.addSecondHost()

	s.uninstall()
}

// uninstall uninstalls the fleet, and then runs the printed commands that remove what is left on the server.
func (s *oneServer) uninstall() {
	s.cleanUp(s.name, s.run("forgeyard fleet remove --all --yes"))
}

// cleanUp runs the cleanup commands that an uninstallation has printed for a machine.
func (s *oneServer) cleanUp(machine, said string) {
	for _, advice := range regexp.MustCompile(`(?m)`+machine+`: kept .*: (grep -qx .*)$`).FindAllStringSubmatch(said, -1) {
		s.run(advice[1])
	}
	require.NotContains(s.t, s.root(s.shell, "ls /var/lib"), "forgeyard-host")
	require.NotContains(s.t, s.root(s.shell, "docker images"), "localhost/forgeyard-")
	require.Equal(s.t, "foreign\n", s.root(s.shell, "docker ps --format '{{.Names}}'"))
	s.requireForeignUntouched()
}

func (s *oneServer) requireForeignUntouched() { require.Equal(s.t, s.foreign, s.foreignStart()) }

func (s *oneServer) cutPowerAndBoot() {
	s.requireForeignUntouched()
	s.powerOff(s.shell)
	s.boot(s.shell)
	s.foreign = s.foreignStart()
}

// requireDockerStays asserts that the keeper keeps using Docker after Podman is installed. It checks
// again without the file that records the runtime, because Forgeyard 0.9.0 did not write that file.
func (s *oneServer) requireDockerStays() {
	const onlyDocker = `test -z "$(podman ps --all --quiet)"; grep -x docker /var/lib/forgeyard-host/container-runtime`
	s.root(s.shell, onlyDocker)
	s.root(s.shell, "rm /var/lib/forgeyard-host/container-runtime; systemctl restart forgeyard-keeper")
	s.outside.await(visit + "/cgi-bin/orders | grep -x 1")
	s.root(s.shell, onlyDocker)
}

// admitToDatabase adds the firewall rule that lets an environment's containers reach the database. Only a
// simulated rented server needs this. On other test servers, following the guide has already added the rule.
func (s *oneServer) admitToDatabase(environment string) {
	if s.foreign != "" && !strings.Contains(s.run("sudo ufw show added"), " to "+model.LocalAddress) {
		s.followWarning(environment, "answers this host, but not its containers")
	}
}

// newOneServer prepares the first server. The test lab has no internet access, so the URLs and the PostgreSQL image in
// the guide are replaced by local ones. The variadic arguments are further old, new string pairs, which take precedence.
func newOneServer(l *lab, replacements ...string) *oneServer {
	l.boot(outside)
	l.startOutside()
	s := &oneServer{lab: l, name: serverName, outside: l.at(outside), inLab: strings.NewReplacer(append(replacements,
		"https://s3.example.org", l.startBucket(), "KEY-ID", neighbours.BucketKeyID, "SECRET-KEY", neighbours.BucketSecret,
		"https://chat.example.org", receivers, "https://monitor.example.org", receivers,
		"forgeyard init --server", "FORGEYARD_INIT_ACME_DIRECTORY="+acmeDirectory+" forgeyard init --server",
		` * * * *"`, distantHour()+`"`,
		"hosts: [env=production]\n", "hosts: [env=production]\nrollout: {watch: 2s}\n",
	)...)}
	s.outside.copy(scenario.Binary(l.t), "/usr/local/bin/forgeyard")
	l.root(outside, "("+packApplication+") >/srv/share/tree.tar\n"+labPodman+"\n"+s.build("first")+
		`podman import -q -c 'ENV PATH=/bin' -c 'STOPSIGNAL SIGINT' -c 'CMD ["sh", "-e", "/database"]' /srv/share/tree.tar localhost/postgres
cd /srv/share; podman save -q -o shop.tar localhost/shop:ci; podman save -q -o postgres.tar localhost/postgres; cp shop.tar first.tar; chmod 644 *.tar`)
	s.prepare()
	return s
}

// build returns the script that builds a version of the application.
func (s *oneServer) build(version string) string {
	if s.withNode {
		return neighbours.BuildShop(shopArchive, version)
	}
	return fmt.Sprintf(buildShop, version)
}

// useNode replaces the application with the Node.js shop from package neighbours, which has no volume.
func (s *oneServer) useNode() {
	s.withNode, s.withoutVolume = true, true
	s.pack(debian(s.t, applicationPackages), neighbours.PackShop(), shopArchive)
	s.root(outside, s.build("first")+"cd /srv/share; rm shop.tar; podman save -q -o shop.tar localhost/shop:ci; chmod 644 shop.tar")
}

func (s *oneServer) guide(heading string) string {
	script := s.manual("server", heading, "sh")
	if s.withoutVolume {
		script = regexp.MustCompile(`.*# volume\n|--volume .*`).ReplaceAllString(script, "")
	}
	return s.inLab.Replace(script)
}

// prepare sets up a server for the guide. It also stops sshd, which the installer must not need.
func (s *oneServer) prepare() {
	s.pointDNS(s.name, s.shell, s.shell, outside)
	s.root(s.shell, labPodman+`
systemctl stop ssh; cat /srv/share/pebble.crt >>/etc/ssl/certs/ca-certificates.crt
! command -v pg_isready || until pg_isready -q; do sleep .2; done`)
}

// writeFiles creates the example files from a page of the manual. Each is a code block that begins with the file's name in a comment.
func (s *oneServer) writeFiles(page string) {
	for _, file := range regexp.MustCompile("(?s)```\\w+\n(# (\\w+\\.\\w+)\\s.*?)```").FindAllStringSubmatch(s.page(page), -1) {
		s.run("cat >" + file[2] + " <<'E'\n" + s.inLab.Replace(file[1]) + "E")
	}
}

// runAppRecipe writes the application's files with its recipe, and shortens the post-deployment watch period in them.
func (s *oneServer) runAppRecipe() {
	s.run(commandsOf(s.guide("Deploy"))[0])
	settings := s.inLab.Replace(s.run("cat production.yaml"))
	if before, after, found := strings.Cut(settings, "\nrollout: {backup_first"); found { // from an earlier release
		before = strings.Replace(before, "rollout: {watch: 2s}\n", "", 1)
		settings = before + "\nrollout: {watch: 2s, backup_first" + after
	}
	s.run("cat >production.yaml <<'E'\n" + settings + "E")
}

// install follows the guide up to its section "Back up".
func (s *oneServer) install() {
	s.bringPackage()
	s.run("cp /srv/share/first.tar shop.tar\n" + s.inLab.Replace(s.readmeCommands()))
	s.addDatabaseAndAlarms()
}

func (s *oneServer) addDatabaseAndAlarms() {
	createTable := s.manual("database", "Connect to it", "sh")
	if s.withNode { // The Node.js application creates the table in its own migration. The recipe will keep the service.yaml that is written here.
		createTable = ""
		s.run("cat >service.yaml <<'E'\n" + strings.Replace(neighbours.ShopService, "[DATABASE_URL]", "[DATABASE_URL, MAIL_KEY]", 1) + "E\n" +
			"echo for-customers | forgeyard secret set MAIL_KEY --env shop/production")
	}
	s.writeFiles("server")
	database := commandsOf(s.guide("Add a database"))
	s.run(database[0] + `cp /srv/share/shop.tar .; cp /srv/share/postgres.tar postgres
sed -i 's/^image: postgres:.*/image: postgres.tar/; s/ \* \* \* \*"/` + distantHour() + `"/' postgres/*.yaml
echo 'rollout: {watch: 2s}' >>postgres/environment.yaml
` + database[1] + createTable)
	s.runAppRecipe()
	s.run(s.guide("Deploy"))
	s.admitToDatabase("shop/production")
	s.outside.await(visit + "/up")
	require.Equal(s.t, "stored\n", s.outside.run(visit+"/cgi-bin/order?1"))
	s.saved = []string{"1"}
	require.Contains(s.t, s.run(s.guide("Add alarms")), "the chat has accepted a test message")
}

// drill checks that the database's backup restores, and that this leaves nothing behind.
func (s *oneServer) drill() {
	require.Contains(s.t, s.run(s.guide("Drill")), "the drill of db/production has passed")
	require.Contains(s.t, s.run("forgeyard env status db/production"), "was restored")
	require.Empty(s.t, s.root(s.shell, "find /var/lib/forgeyard* -maxdepth 5 -name drill-scratch"))
}

// backUp takes the backups, and also saves the files that a team keeps in Git and in its password manager.
func (s *oneServer) backUp() {
	s.run(s.guide("Back up") + "tar -c --exclude secrets --exclude '*.tar' *.yaml postgres backup.env shop.recovery | sudo install -m 644 /dev/stdin " + savedFiles)
}

// destroyUnderWrites destroys the server while visitors are writing. It first backs up the
// application's data, so that the newest data backups are more recent than the fleet's last backup.
func (s *oneServer) destroyUnderWrites() {
	visitors := s.startVisitors(s.shell * 10_000)
	s.saved = append(s.saved, acknowledged(visitors.awaitMore())...)
	s.run("forgeyard env backup db/production; forgeyard env backup shop/production")
	visitors.awaitMore()
	s.requireForeignUntouched()
	s.powerOff(s.shell)
	require.NoError(s.t, os.RemoveAll(filepath.Join(s.dir, "hosts", fmt.Sprint(s.shell))))
	visitors.stop()
}

// replaceServer moves the test to a new server, copies the Forgeyard package to it, and unpacks the files saved from the old server.
func (s *oneServer) replaceServer(host int, name string) {
	s.lab, s.name = s.at(host), name
	s.rent(host, dockerServer)
	s.startForeign()
	s.foreign = s.foreignStart()
	s.bringPackage()
	s.prepare()
	s.run("tar -xf " + savedFiles)
}

// restoreDespiteKills runs `fleet restore --data` repeatedly, killing it at a later step each time.
// Once the application's database is restored, it inserts a row, which must survive the final attempt.
func (s *oneServer) restoreDespiteKills(command string) {
	const psql = "forgeyard env exec db/production -- psql -U postgres -Atc "
	s.addRulesFor(command)
	// Kill the command as soon as it prints each of these lines. The fourth attempt prints
	// "shop/production: " only after the application's database is restored.
	for _, step := range []string{"loading the database", s.name + ": installing", "db/production: restoring", "shop/production: "} {
		s.run(fmt.Sprintf(`%s >log 2>&1 &
until grep -qF '%s' log; do kill -0 $! || { cat log; exit 1; }; sleep .05; done; sleep .2; kill -9 $!; cat log`, strings.TrimSpace(command), step))
	}
	// The restore has only just ended. Its host accepts commands once the database has stayed healthy for a moment.
	s.awaitFor(20*time.Second, psql+"'SELECT 1'")
	s.run(psql + "'INSERT INTO orders VALUES (3)'")
	require.Contains(s.t, s.run(command), "healthy: db/production, shop/production")
	require.Equal(s.t, "3\n", s.run(psql+"'SELECT id FROM orders WHERE id = 3' 2>/dev/null"))
	s.refuses(command, "the fleet is alive")
}

// requireHomesWait checks that services wait for their data after the fleet was restored without it. No service may
// start on empty volumes, and the empty volumes must not be backed up. `env status` must suggest `env restore`.
func (s *oneServer) requireHomesWait() {
	for _, name := range []string{"db/production", "shop/production"} {
		s.await("forgeyard env status " + name + " | tr -s ' \n' ' ' | grep 'forgeyard env restore " + name + "'")
		s.refuses("forgeyard env status "+name+"; forgeyard env backup "+name+" --timeout 1m", "forgeyard env restore")
	}
	require.Empty(s.t, s.root(s.shell, "docker ps --all --quiet --filter label=forgeyard.keeper"))
}

// requireApplication checks the test shop's version, its TLS certificate, and its list of customer
// orders. That list works only if the database rows, the uploaded files and the secret are intact.
func (s *oneServer) requireApplication(version, certificate string) {
	require.Equal(s.t, version+"\n", s.outside.run(visit+"/up"))
	require.Equal(s.t, certificate, s.outside.run(servedCertificate))
	require.Subset(s.t, strings.Fields(s.outside.run(visit+"/cgi-bin/orders")), s.saved)
}

// requireWatched checks that monitoring works on the server under test: doctor passes, and both the
// chat webhook and the heartbeat monitor receive its requests.
func (s *oneServer) requireWatched() {
	s.await("forgeyard cluster doctor")
	s.run("forgeyard cluster doctor; forgeyard notify test; forgeyard notify list")
	s.outside.await(fmt.Sprintf("grep '^10.0.0.%d ' /srv/hook && grep '^10.0.0.%[1]d ' /srv/ping", s.shell))
}

// addSecondHost adds a second host to the fleet. It changes the first server's address from `local` to
// a private IP address, so that the new host can reach the database.
func (s *oneServer) addSecondHost() {
	s.t.Log("a second host costs no request")
	s.boot(12)
	s.pointDNS(s.name, s.shell, 12)
	s.root(12, labPodman)
	s.run(s.manual("reference/three-machines", "Ports", "sh") +
		"sudo ufw allow from 10.0.0.12 to any port 5432 proto tcp")
	keeper, _ := s.process(s.shell, "forgeyard-keeper")
	visitors := s.startVisitors(100_000)
	const add = "forgeyard fleet add deploy-host second.example.org --label env=copy; forgeyard fleet plan"
	s.run(fmt.Sprintf("sed -i -E 's/(%s): local/\\1: 10.0.0.%d/' fleet/fleet.yaml", s.name, s.shell))
	s.run(regexp.MustCompile(`sudo ufw allow .* proto tcp`).FindString(s.refuses(add, "ufw admits its containers only to")))
	said := s.run(add)
	require.Contains(s.t, said, "the keeper has the private address")
	require.NotContains(s.t, said, "next start")
	s.await(fmt.Sprintf("forgeyard env exec shop/production -- grep -w 10.0.0.%d /etc/hosts | grep -w db", s.shell))
	s.root(12, fmt.Sprintf("pg_isready -h 10.0.0.%d", s.shell))
	require.Empty(s.t, failed(visitors.stop()))
	sameKeeper, _ := s.process(s.shell, "forgeyard-keeper")
	require.Equal(s.t, keeper, sameKeeper)
}
