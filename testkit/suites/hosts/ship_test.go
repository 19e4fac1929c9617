// The guide "Deploy from your own CI": from an empty server to HTTPS, the jobs of both CI systems, and three daemons.

//go:build hosts

package hosts

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"gopkg.in/yaml.v3"
)

// names gives a host the names of the guide's machines.
const names = `sed -i /db.example.org/d /etc/hosts; printf '10.0.0.%s.example.org\n' '2 server' '11 db' '12 second' '13 third' >>/etc/hosts
sed -i 's/^10.0.0.\*/&,*.example.org/' /etc/ssh/ssh_known_hosts
`

func TestEmptyServerShipsByTheGuide(t *testing.T) {
	// The lab has no way out. So the guide's packages are there already, and its domain is one for which the fleet itself
	// issues the certificate.
	const runner = 21
	l := newLab(t, "postgresql", podmanPackages)
	l.boot(runner)
	const importImage = `podman import -q -c 'ENV PATH=/bin' -c 'CMD ["sh", "-c", "echo %s >/up; exec httpd -f -p $PORT -h /"]' /srv/tree.tar localhost/shop:ci` + "\n"
	l.root(operator, names+labPodman+"\nuntil pg_isready -q; do sleep .2; done")
	l.root(runner, names+labPodman+"\n"+fmt.Sprintf(importImage, "first")+"podman save -q -o /srv/share/shop.tar shop:ci; chmod 644 /srv/share/shop.tar")
	page, err := os.ReadFile("../../../docs/ci.md")
	require.NoError(t, err)
	for _, file := range regexp.MustCompile("(?s)```yaml\n# (\\w+\\.yaml)\n(.*?)```").FindAllStringSubmatch(string(page), -1) {
		l.run("cat >" + file[1] + " <<'E'\n" + strings.ReplaceAll(file[2], "shop.example.org", "shop.localhost") + "E")
	}
	l.run("cp /srv/share/shop.tar .")

	commands := l.manual("ci", "One server", "sh")
	require.LessOrEqual(t, strings.Count(strings.ReplaceAll(commands, "\\\n", ""), "\n"), 8)
	require.Contains(t, l.run(commands), "has passed its watch")
	l.root(operator, `grep -q 'acme: (email: "ops@example.org"' /etc/forgeyard/forgeyard.ron`)
	const visit = "curl -sSf -m 5 --cacert localhost.crt --connect-to ::10.0.0.2: https://shop.localhost/up"
	require.Equal(t, "first\n", l.run("forgeyard domain authority >localhost.crt; "+visit))

	t.Log("the jobs run on another machine, with Podman, and have only the token")
	l.run(l.manual("ci", "A token for the job", "sh") + `echo 'rollout: {watch: 2s}' >>production.yaml; forgeyard env set production.yaml
sudo install -m 644 shop-ci.token fleet/pki/api-ca.crt service.yaml /srv/share`)
	var github struct {
		Jobs map[string]struct{ Steps []struct{ Run string } }
	}
	var gitlab map[string]struct{ Script []string }
	require.NoError(t, yaml.Unmarshal([]byte(l.manual("ci", "GitHub Actions", "yaml")), &github))
	require.NoError(t, yaml.Unmarshal([]byte(l.manual("ci", "GitLab CI", "yaml")), &gitlab))
	runJob := func(page, endpoints, script string) {
		t.Log(l.root(runner, fmt.Sprintf(importImage, page)+`cd $(mktemp -d); cp /srv/share/service.yaml .
export FORGEYARD_ENDPOINTS=`+endpoints+`
export FORGEYARD_TOKEN=$(cat /srv/share/shop-ci.token) FORGEYARD_CA_BASE64=$(base64 -w0 /srv/share/api-ca.crt)
`+script))
		require.Equal(t, page+"\n", l.run(visit))
	}
	const first = "https://server.example.org:7480"
	runJob("github", first, github.Jobs["ship"].Steps[2].Run)
	runJob("gitlab", first, strings.Join(gitlab["ship"].Script[1:], "\n"))

	t.Log("three daemons ship without the first server's daemon")
	l.boot(11, 12, 13)
	l.root(12, names)
	l.root(13, names)
	l.root(11, `cd /etc/postgresql/*/main; echo "listen_addresses = '*'" >>postgresql.conf; echo 'host all all samenet scram-sha-256' >>pg_hba.conf
systemctl restart postgresql; until pg_isready -q -h 10.0.0.11; do sleep .2; done`)
	l.run(l.manual("ci", "Grow to three daemons", "sh"))
	l.await(healthy)
	l.root(operator, "systemctl stop forgeyard")
	runJob("grown", first+",https://second.example.org:7480,https://third.example.org:7480", github.Jobs["ship"].Steps[2].Run)
}
