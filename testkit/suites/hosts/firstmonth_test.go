// This file is part of TestOneServerByTheGuide. It carries out the manual's page "The first month",
// using Debian's Redmine package as the application.

//go:build hosts

package hosts

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/internal/neighbours"
)

const (
	redmineArchive = "/srv/share/redmine.tar"
	// longMigration takes long enough for a visitor to see the maintenance page.
	longMigration = "SELECT pg_sleep(5); ALTER TABLE issues ADD COLUMN gift_note text"

	// orderFromRedmine uploads a file, and attaches it to a new issue.
	orderFromRedmine = `ask() {
      curl -sS -m 60 --cacert /srv/share/visitors.crt --resolve shop.example.org:443:10.0.0.$1 -u admin:admin \
        -H "Content-Type: application/$2" --data-binary @- https://shop.example.org/$3 2>&1 || true
    }
    answer=$(echo "upload $n" | ask $1 octet-stream uploads.json?filename=$n.txt)
    token=$(sed -n 's/.*"token":"\([^"]*\)".*/\1/p' <<<"$answer")
    issue='{"issue": {"project_id": "shop", "subject": "'$n'", "description": "order '$n'", "uploads": [{"token": "'$token'"}]}}'
    [ -z "$token" ] || answer=$(ask $1 json issues.json <<<"$issue")
    case $answer in '{"issue":'*) outcome=stored ;; *'Down for maintenance'*) outcome=closed ;; *) echo "$n ${answer::300}" >>errors ;; esac
    sleep 1`
)

// month is a test fixture: one server that runs Redmine, and a simulated visitor who keeps writing to it.
type month struct {
	*oneServer
	visitors visitors
}

// firstMonth runs the steps of the manual page "The first month". When it returns, the application is
// back at its original version, and has moved to the test machine numbered `successor`.
func (s *oneServer) firstMonth(successor int) {
	before := strings.TrimSpace(s.run("forgeyard env exec shop/production -- sh -c 'echo $FORGEYARD_VERSION' 2>/dev/null"))
	m := &month{oneServer: s}
	m.shipRedmine()
	m.visitors = m.startVisitorsWith(200_000, orderFromRedmine)
	m.step("Set a variable")
	m.addRedisAndWorker()
	m.letColleagueIn()
	m.makeStaging()
	m.upgrade()
	require.Empty(s.t, failed(m.visitors.awaitMore()), m.errors())
	m.migrate()
	m.move(successor)
	s.run("forgeyard env rollback shop/production --wait --to " + before)
}

func (m *month) commands(heading string) string {
	return m.inLab.Replace(m.manual("first-month", heading, "sh"))
}

func (m *month) step(heading string) string {
	m.t.Log(heading)
	return m.run(m.commands(heading))
}

func (m *month) errors() string { return m.root(outside, "cat ~installer/errors 2>/dev/null || true") }

// answering returns a script that runs a command in a terminal, and types an answer to its question.
func answering(command, answer string) string {
	return fmt.Sprintf("echo %s | script -qec 'stty cols 2000; %s' /dev/null | tr -d '\\r' | sed 's/\\x1b\\[[0-9;]*m//g'; exit ${PIPESTATUS[1]}",
		answer, strings.TrimSpace(command))
}

func (m *month) buildRedmine(sql string) {
	m.root(outside, neighbours.BuildRedmine(redmineArchive, sql)+"cd /srv/share; rm shop.tar; podman save -q -o shop.tar localhost/shop:ci; chmod 644 shop.tar")
	m.run("cp /srv/share/shop.tar .")
}

func (m *month) shipRedmine() {
	folder := debian(m.t, neighbours.RedminePackages)
	m.pack(folder, neighbours.PackRedmine(), redmineArchive)
	m.pack(folder, neighbours.PackRedis(), "redis-tree.tar")
	m.root(outside, "cd /srv/share; podman import -q -c 'ENV PATH=/bin' redis-tree.tar localhost/redis; podman save -q -o redis.tar localhost/redis; chmod 644 *.tar")
	m.buildRedmine("")
	// Lengthen the health check's timeout, because Rails starts slowly on the test machines.
	m.run("sed -i 's|^health: .*|health: {http: /up, within: 3m}|' service.yaml; cat >>service.yaml <<'E'\n" +
		m.manual("first-month", "Run a long migration", "yaml") + "E\nforgeyard ship shop/production --image shop.tar")
	m.outside.run(visit + " | grep '<title>Redmine'")
}

func (m *month) addRedisAndWorker() {
	const heading = "Add Redis and a worker"
	commands := commandsOf(m.commands(heading))
	m.run(commands[0] + `cp /srv/share/redis.tar redis; sed -i 's/^image: redis:.*/image: redis.tar/' redis/service.yaml
sed -i 's/ \* \* \* \*"/` + distantHour() + `"/' redis/environment.yaml; echo 'rollout: {watch: 2s}' >>redis/environment.yaml`)
	m.runPastFirewall(commands[1])
	processes := strings.Replace(m.manual("first-month", heading, "yaml"), "/up", "/up, within: 3m", 1)
	m.run("sed -i '/^port:/d; /^health:/d' service.yaml; cat >>service.yaml <<'E'\n" + processes + "E\n" + m.blockAfter("first-month", "For a \\[worker\\]", "sh"))
	m.awaitFor(3*time.Minute, m.redis("production", "get stat:processed")+" | grep '^[1-9]'")
}

func (*month) redis(environment, command string) string {
	return "forgeyard env exec redis/" + environment + " -- redis-cli -s /data/redis.sock " + command + " 2>/dev/null"
}

func (m *month) sql(environment, query string) []string {
	return strings.Fields(m.run(`forgeyard env exec db/` + environment + ` -- psql -U postgres -Atc "` + query + `" 2>/dev/null | paste -sd ' '`))
}

func (m *month) letColleagueIn() {
	connect := regexp.MustCompile(`forgeyard connect .*`).FindString(m.run(strings.ReplaceAll(m.teamGuide("A token for each person"), "colleague", "developer")))
	m.run("sudo install -m 644 developer.token /srv/share")
	m.outside.run(likeABrowser + "cp /srv/share/developer.token .\n" + connect + "\nforgeyard env var list shop/production | grep LOG_LEVEL")
}

func (m *month) makeStaging() {
	for _, host := range []int{m.shell, outside} {
		m.root(host, "sed -i 's/ shop.example.org/& staging.example.org/' /etc/hosts")
	}
	saved := acknowledged(m.visitors.awaitMore())
	m.run(m.blockAfter("first-month", "Those backups can be", "sh"))
	const snapshots = "for name in db shop redis; do forgeyard env backup $name/production --list -o name; done " +
		"2>/dev/null" // The note on the moments that can be restored changes every second.
	backups := m.run(snapshots)
	commands := commandsOf(m.commands("Make a staging copy"))
	m.run(commands[0])
	m.run(commands[1]) // The one rule of the firewall covers the ports of the copies too.
	m.awaitNoWarning("shop/staging")
	m.requireOrders("staging", saved)

	const ask = "curl -s -o /dev/null -w '%{http_code}' --cacert /srv/share/visitors.crt https://staging.example.org/"
	m.await(ask + " | grep -x 401")
	require.Equal(m.t, "401", m.run(ask+" -u tester:wrong"))
	require.Equal(m.t, "200", m.run(ask+` -u "tester:$(cat staging/secrets/shop-staging.password)"`))

	m.t.Log("the copy's credentials open neither production's database nor its Redis, and it has none for the backups")
	const tryDatabase = `ruby -r pg -e 'PG.connect(ENV["DATABASE_URL"].sub(/:\d+\//, ":5432/"))'`
	m.refuses("forgeyard env exec shop/staging -- "+tryDatabase, "a copy reaches only what it uses")
	m.refuses(`forgeyard env exec shop/production -- ruby -r pg \
  -e 'PG.connect(ENV["DATABASE_URL"], password: ARGV[0])' \
  -- "$(cat staging/secrets/db-staging.password)"`, "password authentication failed")
	m.refuses(`forgeyard env exec shop/production -- ruby -r redis-client \
  -e 'RedisClient.new(url: ENV["REDIS_URL"], password: ARGV[0]).call("ping")' \
  -- "$(cat staging/secrets/redis-staging.password)"`, "WRONGPASS")
	require.NotRegexp(m.t, "RESTIC|AWS_", m.run("forgeyard env exec shop/staging -- sh -c 'env | cut -d = -f 1'"))
	m.refuses("forgeyard env backup db/staging", "has no backup")
	require.Equal(m.t, backups, m.run(snapshots))
	require.NotRegexp(m.t, "worker [1-9]|check the port", m.run("forgeyard env status shop/staging"))
	require.NotContains(m.t, m.run("forgeyard env status shop/production"), "check the port")
}

// requireOrders checks that the test shop has the database row, the description and the uploaded file of each customer order.
func (m *month) requireOrders(environment string, ids []string) {
	require.NotEmpty(m.t, ids)
	require.Subset(m.t, m.sql(environment, "SELECT subject FROM issues i JOIN attachments a ON a.container_id = i.id WHERE i.description = 'order ' || subject"), ids)
	uploads := m.run("forgeyard env exec shop/" + environment + " -- sh -c 'cat /www/uploads/*/*/*' 2>/dev/null | paste -sd ' '")
	require.Subset(m.t, strings.Fields(uploads), ids)
}

// upgrade installs a package of a higher version, whose binary has another digest.
func (m *month) upgrade() {
	m.run(`mkdir new; dpkg-deb -R forgeyard_*.deb unpacked; printf next >>unpacked/usr/bin/forgeyard
sed -i 's/^Version: .*/&.1/' unpacked/DEBIAN/control; TMPDIR=. dpkg-deb --root-owner-group -Znone -b unpacked new/forgeyard_next.deb; rm -r unpacked`)
	containers := m.root(m.shell, "docker ps -q | sort")
	m.step("Upgrade Forgeyard")
	_, image := m.process(m.shell, daemonUnit)
	require.Contains(m.t, m.run("sha256sum /usr/bin/forgeyard"), image)
	require.Equal(m.t, containers, m.root(m.shell, "docker ps -q | sort"))
}

func (m *month) migrate() {
	m.buildRedmine(longMigration)
	first := len(m.visitors.orders())
	m.step("Run a long migration")
	const column = "SELECT table_name FROM information_schema.columns WHERE column_name = 'gift_note'"
	require.Equal(m.t, []string{"issues"}, m.sql("production", column))
	refused := failed(m.visitors.awaitMore()[first:])
	require.NotEmpty(m.t, refused, "no visitor has seen the maintenance page")
	require.Empty(m.t, slices.DeleteFunc(refused, func(o order) bool { return o.closed }), m.errors())
}

func (m *month) move(successor int) {
	old := *m.oneServer
	rules := m.run("sudo ufw show added | sed -n 's/^ufw /sudo &/p'")
	m.run("cp new/*.deb .; tar -c --exclude '*.tar' *.yaml postgres redis staging shop.recovery forgeyard_next.deb | sudo install -m 644 /dev/stdin " + savedFiles)
	m.lab = m.at(successor)
	m.rent(successor, dockerServer)
	m.startForeign()
	m.foreign = m.foreignStart()
	m.prepare()
	m.pointDNS(m.name, old.shell, successor, outside)
	m.run(rules + "tar -xf " + savedFiles)
	m.step("Move to another server")
	old.refuses(answering(m.commands("Retire the old server"), "y"), "its fleet has not moved")

	m.t.Log("a move that is given up loses nothing")
	first := len(m.visitors.awaitMore())
	const secrets = "/var/lib/forgeyard-host/secrets"
	old.root(old.shell, "echo value | install -D -m 600 /dev/stdin "+secrets+"/shop/production/MAIL_KEY")
	warnings := old.run(answering(m.commands("On the old server"), "y"))
	require.Contains(m.t, warnings, "db/staging has files and no backup")
	require.Contains(m.t, warnings, "has credentials in "+secrets)
	old.root(old.shell, "tar -cPf /srv/share/credentials.tar "+secrets)
	m.root(successor, "tar -xPf /srv/share/credentials.tar")
	old.run(answering("forgeyard fleet backup --resume", "y"))
	m.visitors.awaitMore()

	began := time.Now()
	old.run(answering(m.commands("On the old server"), "y"))
	old.refuses(answering(m.commands("Retire the old server"), "y"), "no other server has restored")
	old.refuses("forgeyard fleet remove --here --force --yes", "no other server has restored")
	const files = "find /var/lib/forgeyard-host/environments/*/*/{volumes,data} -type f -printf '%p %s %T@\\n' | sort | sha256sum"
	written := old.root(old.shell, files)
	off := time.Now()
	old.cutPowerAndBoot()
	old.outside.await("curl -s --cacert /srv/share/visitors.crt https://shop.example.org | grep 'Down for maintenance'")
	on := time.Now()
	old.refuses("sudo systemctl start forgeyard", "refused")
	old.refuses("forgeyard fleet apply", "has taken its final backup")

	said := m.run(answering(m.commands("On the new server"), "forgeyard"))
	require.Contains(m.t, said, "point these names at the new server: shop.example.org, staging.example.org, "+m.name)
	m.pointDNS(m.name, successor, old.shell, successor, outside)
	m.root(successor, "sed -i 's/ shop.example.org/& staging.example.org/' /etc/hosts")
	m.root(outside, "sed -i 's/ shop.example.org/& staging.example.org/' /etc/hosts")
	m.visitors.sendTo(successor)
	m.visitors.awaitMore()
	orders := m.visitors.stop()
	m.requireOrders("production", acknowledged(orders))
	require.Empty(m.t, slices.DeleteFunc(failed(orders[first:]), func(o order) bool { return o.closed || o.ended.After(off) && o.began.Before(on) }), m.errors())
	closed := slices.DeleteFunc(failed(orders), func(o order) bool { return o.began.Before(began) })
	m.t.Logf("the move kept visitors out for %.0f s, of which the old server's reboot took %.0f s",
		closed[len(closed)-1].ended.Sub(closed[0].began).Seconds(), on.Sub(off).Seconds())
	m.run(m.redis("production", "get stat:processed") + " | grep '^[1-9][0-9]'")
	m.outside.run(likeABrowser + "forgeyard env status shop/production")
	m.step("Make a staging copy")
	m.requireOrders("staging", acknowledged(orders[:first]))
	m.requireWatched()
	m.root(successor, "grep -x value "+secrets+"/shop/production/MAIL_KEY")

	m.t.Log("the old server has written nothing, and only it is uninstalled")
	require.Equal(m.t, written, old.root(old.shell, files))
	require.Equal(m.t, "foreign\n", old.root(old.shell, "! systemctl -q is-active forgeyard && docker ps --format '{{.Names}}'"))
	m.refuses(answering(m.commands("Retire the old server"), "y"), "its fleet has not moved")
	m.refuses("forgeyard fleet remove --here --force --yes", "its fleet has not moved")
	old.root(old.shell, "mv /usr/bin/restic /usr/bin/restic.away")
	old.refuses("forgeyard fleet remove --here --yes", "--force")
	old.refuses(answering("forgeyard fleet remove --here --force", "n"), "the restore on the new server was not checked")
	old.root(old.shell, "mv /usr/bin/restic.away /usr/bin/restic")
	old.cleanUp("this machine", old.run(answering(m.commands("Retire the old server"), "y")))
	m.outside.run(visit + " | grep '<title>Redmine'")
	old.powerOff(old.shell)
}
