// This file sets up the lab for the guide "Three machines, of which any may fail".

//go:build hosts

package hosts

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/internal/neighbours"
)

const (
	// forPatroni lets a host install Patroni from apt's cache.
	forPatroni = " cached:patroni cached:etcd-server cached:etcd-client cached:python3-etcd cached:haproxy " +
		"cached:locales cached:openssl"
	patroniPackages = "ufw " + serverPackages + forPatroni
	// emptyMachine has nothing that a fleet needs.
	emptyMachine = "ufw cached:podman cached:restic cached:sqlite3 cached:postgresql" + forPatroni

	patronictl     = "timeout 60 patronictl -c /etc/patroni/config.yml "
	labWatch       = 2 * time.Second
	privateNetwork = "192.168.0.0/24"

	// patroniVariables sets admin and direct to the URLs of the superuser and of the application's role.
	patroniVariables = `secret() { sed -n 's/^ *"'$1'": "\([^"]*\)".*/\1/p' fleet/postgres/patroni-secrets.json; }
servers=$(sed 's|.*@\([^/]*\)/.*|\1|' fleet/postgres/app.url) password=$(secret shop)
options='sslmode=require&target_session_attrs=read-write&connect_timeout=5'
admin=postgres://postgres:$(secret superuser)@$servers/postgres?$options
direct=postgres://shop:$password@$servers/shop?$options
`
	// quietApt lets apt ask nothing, and spares the lab's disk.
	quietApt = `echo 'APT::Get::Assume-Yes "true"; Dpkg::Options { "--force-unsafe-io"; "--force-confold"; };' \
  >/etc/apt/apt.conf.d/lab
`
)

var (
	allMachines  = []int{11, 12, 13}
	machineNames = map[int]string{11: serverName, 12: "second.example.org", 13: "third.example.org"}
)

func privateAddressOf(host int) string { return fmt.Sprint("192.168.0.", host) }

// threeMachines is the lab for that guide. The operator's shell begins on the first server.
type threeMachines struct {
	*oneServer
	variables string // shell variables that later scripts need
	visitors  visitors
}

// newThreeMachines prepares the first server, and the bucket for the store. The application has no volume.
func newThreeMachines(l *lab) *threeMachines {
	s := newOneServer(l,
		"endpoint=s3.example.org", "endpoint=10.0.0.1:9000&insecure=true",
		"--private 10.0.0.0/24", "--private "+privateNetwork,
		"from 10.0.0.0/24", "from "+privateNetwork,
	)
	s.withoutVolume = true
	s.root(outside, quietApt+"systemctl stop postgresql; cp /srv/www/cgi-bin/{hook,tick}; apt-get install haproxy")
	s.run("curl -sSf -X PUT --aws-sigv4 aws:amz:us-east-1:s3 -u " + neighbours.BucketKeyID + ":" +
		neighbours.BucketSecret + " http://" + bucketAddress + "/store")
	m := &threeMachines{oneServer: s, variables: patroniVariables}
	m.attach(outside, privateAddressOf(outside))
	m.attach(11, privateAddressOf(11))
	m.root(11, quietApt+"systemctl start ssh\n"+neighbours.Firewall(`ufw allow 22,80,443/tcp
ufw allow in on podman0 to 198.18.0.1 proto tcp; ufw route allow in on podman0`))
	return m
}

// attach gives a host an address in the private network, also after a boot.
func (l *lab) attach(host int, address string) {
	l.root(host, `cat >/etc/systemd/system/private.service <<'E'
[Unit]
Before=etcd.service patroni.service forgeyard.service
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=ip address replace `+address+`/24 dev eth0
[Install]
WantedBy=multi-user.target
E
systemctl enable --quiet --now private`)
}

// rentMachine boots a machine from a provider's image, whose firewall admits only ssh.
func (m *threeMachines) rentMachine(host int, packages string) {
	disk := filepath.Join(m.dir, "hosts", fmt.Sprint(host))
	require.NoError(m.t, os.MkdirAll(disk, 0o755))
	require.NoError(m.t, os.Symlink(debian(m.t, packages), filepath.Join(disk, "base")))
	m.boot(host)
	m.pointDNS(serverName, 11, host)
	m.root(host, quietApt+"mkdir -p /etc/containers\n"+neighbours.Podman+`
cp /srv/share/pebble.crt /usr/local/share/ca-certificates
cat /srv/share/pebble.crt >>/etc/ssl/certs/ca-certificates.crt
`+neighbours.Firewall("ufw allow 22/tcp"))
}

// prepareMachine boots a machine that has the programs of one server, a private address, and the reference's rules.
func (m *threeMachines) prepareMachine(host int) {
	m.rentMachine(host, patroniPackages)
	m.attach(host, privateAddressOf(host))
	m.root(host, "systemctl disable --now postgresql")
	m.openPorts(host)
}

func (m *threeMachines) openPorts(host int) {
	rules := m.manual("reference/three-machines", "Ports", "sh")
	m.root(host, m.inLab.Replace(strings.ReplaceAll(rules, "to 10.0.0.12", "to "+privateAddressOf(host))))
}

// destroy cuts a machine's power, and deletes its disk.
func (m *threeMachines) destroy(host int) {
	m.powerOff(host)
	require.NoError(m.t, os.RemoveAll(filepath.Join(m.dir, "hosts", fmt.Sprint(host))))
}

var asksFirst = regexp.MustCompile(`forgeyard (fleet grow|fleet replace|env replicate) `)

// commands returns the commands under a heading of the guide, with their questions answered.
func (m *threeMachines) commands(heading string) string {
	return m.answered(m.manual("availability", heading, "sh"))
}

func (m *threeMachines) answered(commands string) string {
	return asksFirst.ReplaceAllString(m.inLab.Replace(commands), "${0}--yes ")
}

// replacement returns the manual's command that replaces a machine.
func (m *threeMachines) replacement(host int) string {
	command := m.answered(m.manual("lost-machine", "Replace a machine", "sh"))
	return strings.Replace(command, serverName, machineNames[host], 1)
}

func (m *threeMachines) follow(heading string) string { return m.run(m.commands(heading)) }

var printedRules = regexp.MustCompile(`(?m)^on (\S+):\n((?:  sudo ufw .*\n)+)`)

// addPrintedRules runs a command that must stop for ufw, and adds the rules that it prints. It returns their number.
func (m *threeMachines) addPrintedRules(command string) (rules int) {
	out, err := m.try(command)
	require.Error(m.t, err)
	require.NotContains(m.t, out, "installing")
	for _, block := range printedRules.FindAllStringSubmatch(out, -1) {
		m.run("ssh " + block[1] + " sh -e <<'E'\n" + block[2] + "E")
		rules += strings.Count(block[2], "\n")
	}
	require.Positive(m.t, rules, out)
	return rules
}

// installServer follows the guide for one server, with the application from package neighbours.
func (m *threeMachines) installServer() {
	m.useNode()
	m.install()
	m.run(m.guide("Back up"))
}

// grow takes the server to three machines, and moves its database.
func (m *threeMachines) grow() {
	m.openPorts(11)
	m.prepareMachine(12)
	m.prepareMachine(13)
	said := m.follow("Grow the fleet") + m.follow("Move the application's database")
	m.t.Logf("figure: both commands have printed %d lines", strings.Count(said, "\n"))
	m.requireServing("first", allMachines...)
}

// handOver gives the team's files to a second operator outside the fleet, whose shell the test uses from then on.
func (m *threeMachines) handOver() {
	m.run("tar -c --exclude secrets *.yaml *.tar postgres backup.env shop.recovery | " +
		"sudo install -m 644 /dev/stdin " + savedFiles)
	m.lab = m.outside
	m.run("tar -xf " + savedFiles)
	m.follow("A second operator")
}

func (m *threeMachines) endpoints() []string {
	return []string{machineNames[11], machineNames[12], machineNames[13]}
}

func (m *threeMachines) query(sql string) string {
	return strings.TrimSpace(m.root(m.shell, "cd ~installer\n"+m.variables+`psql "$direct" -Atc "`+sql+`"`))
}

func (m *threeMachines) asAdmin(sql string) string {
	return "{ " + m.variables + `psql "$admin" -XAtq -v ON_ERROR_STOP=1 -c "` + sql + `"; }`
}

func (m *threeMachines) primary() int {
	host, err := strconv.Atoi(m.query("SELECT split_part(host(inet_server_addr()), '.', 4)"))
	require.NoError(m.t, err)
	return host
}

// movePrimary makes a machine PostgreSQL's primary, and reports whether it was not that already.
func (m *threeMachines) movePrimary(host int) (moved bool) {
	if moved = m.primary() != host; moved {
		m.t.Log(m.root(host, patronictl+"switchover --force --candidate "+privateAddressOf(host)))
	}
	return moved
}

func (l *lab) awaitStandbys() { l.awaitStreaming(len(allMachines) - 1) }

func (l *lab) awaitStreaming(standbys int) {
	l.t.Helper()
	const streaming = "ssh 10.0.0.12 sudo %slist | tee /dev/stderr | grep -c 'Quorum Standby.*streaming' | grep -x %d"
	l.awaitFor(4*time.Minute, fmt.Sprintf(streaming, patronictl, standbys))
}

func visitAt(host int) string {
	return fmt.Sprintf("%s/up --resolve shop.example.org:443:10.0.0.%d", visit, host)
}

func (m *threeMachines) requireServing(version string, hosts ...int) {
	for _, host := range hosts {
		m.outside.awaitFor(4*time.Minute, visitAt(host)+" | grep -x "+version)
	}
}

func (m *threeMachines) requireRows(orders []order) {
	require.Subset(m.t, strings.Fields(m.query("SELECT id FROM orders")), append(acknowledged(orders), m.saved...))
}
