// This file runs a PostgreSQL that stands for a managed one, and makes it the shop's database elsewhere.

//go:build hosts

package hosts

import (
	"fmt"
	"strings"

	"github.com/stretchr/testify/require"
)

const (
	// provider is the host of the first managed server.
	provider         = 35
	externalDatabase = "database/production"
	managedPassword  = "only-for-the-shop"

	// becomeManaged takes only TLS and passwords from the network. Its certificate is from a private authority.
	// Our role is no superuser, and another team has a database beside ours. Only the benchmark needs pg_checkpoint.
	becomeManaged = `cd /srv/share; key='-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
[ -e provider.pem ] || openssl req -x509 $key -subj /CN=provider -keyout provider.key -out provider.pem
cd /etc/postgresql/17/main
openssl req -x509 $key -subj /CN=db -CA /srv/share/provider.pem -CAkey /srv/share/provider.key \
    -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:%s,DNS:db.example.org \
    -keyout db.key -out db.crt
chown postgres db.*
printf '%%s\n' "listen_addresses = '*'" "log_connections = on" \
    "ssl_cert_file = '$PWD/db.crt'" "ssl_key_file = '$PWD/db.key'" >conf.d/provider.conf
printf '%%s\n' 'local all postgres peer' 'hostssl all all all scram-sha-256' >pg_hba.conf
systemctl restart postgresql@17-main; until pg_isready -q; do sleep .2; done
runuser -u postgres -- psql -v ON_ERROR_STOP=1 <<'E'
CREATE ROLE shop LOGIN CREATEDB PASSWORD '` + managedPassword + `' IN ROLE pg_checkpoint;
CREATE DATABASE shop OWNER shop;
CREATE ROLE blog; CREATE DATABASE blog OWNER blog;
E`
)

// managedServer is a PostgreSQL on a host that is not part of the fleet.
type managedServer struct {
	lab  *lab
	host int
}

// startManaged boots a server with an empty database shop.
func (l *lab) startManaged(host int) *managedServer {
	l.boot(host)
	l.root(host, fmt.Sprintf(becomeManaged, addressOf(host)))
	return &managedServer{l, host}
}

func (m *managedServer) url() string {
	return "postgres://shop:" + managedPassword + "@" + addressOf(m.host) + "/shop?sslmode=require"
}

// psql returns the start of a command that connects as the shop's role.
func (m *managedServer) psql() string { return "psql '" + m.url() + "' " }

// storeURL returns the command that gives the application its URL.
func (m *managedServer) storeURL() string {
	return "echo '" + m.url() + "' | forgeyard env var set shop/production --secret DATABASE_URL --wait-for-watch\n"
}

func (m *managedServer) requireNeighbourUntouched() {
	log := m.lab.root(m.host, "cat /var/log/postgresql/*.log")
	require.Contains(m.lab.t, log, "database=shop")
	require.NotContains(m.lab.t, log, "database=blog")
}

// deployWithoutDatabase follows server.md up to its section "Deploy", without "Add a database". It calls complete
// between the recipe and the deployment.
func (s *oneServer) deployWithoutDatabase(complete func()) {
	s.bringPackage()
	s.run("cp /srv/share/first.tar shop.tar\n" + s.inLab.Replace(s.readmeCommands()))
	s.writeFiles("server")
	s.run(commandsOf(strings.Replace(s.guide("Deploy"), "--database db/production", "", 1))[0])
	complete()
	s.run("forgeyard ship shop/production --settings production.yaml --image shop.tar")
}

// addExternalDatabase follows the section "Set it up" of external-database.md, with the lab's image.
func (s *oneServer) addExternalDatabase(m *managedServer) {
	commands := commandsOf(s.inLab.Replace(s.manual("external-database", "Set it up", "sh")))
	s.run(strings.TrimSpace(commands[0]) + ` --authority /srv/share/provider.pem
cp /srv/share/postgres.tar postgres
sed -i 's/^image: postgres:.*/image: postgres.tar/; s/ \* \* \* \*"/` + distantHour() + `"/' postgres/*.yaml`)
	s.run("echo '" + strings.Replace(m.url(), "=require", "=verify-full", 1) + "' | " + commands[1])
	require.Contains(s.t, s.run("forgeyard env backup "+externalDatabase+" --drill"), "has passed")
	s.run(`echo 'rollout: {watch: 2s}' >>production.yaml
forgeyard env set production.yaml`)
}
