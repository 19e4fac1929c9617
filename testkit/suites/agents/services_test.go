//go:build e2e

// This file tests jobs' service containers under real Podman. The services are busybox servers, and a
// PostgreSQL image built from this machine's installation.

package agents

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/postgres"
)

const (
	serverImage   = "localhost/server:test"
	postgresImage = "localhost/postgres:test"
)

// importServers imports two container images into Podman: a plain BusyBox image, and one that starts PostgreSQL.
func importServers(t *testing.T, p podman) {
	bin, err := postgres.Find()
	require.NoError(t, err)
	dir := scratch(t)
	plain := filepath.Join(dir, "plain.tar")
	write(t, plain, busyboxTar(t))
	p.run(t, "import", "--quiet", plain, serverImage)
	pack := exec.Command("sh", "-ec", `
bin=$(dirname "$(readlink -f "$1")"); version=$(basename "$(dirname "$bin")"); mkdir -p root/etc root/tmp; chmod 1777 root/tmp; tar -xf plain.tar -C root
echo postgres:x:999:999::/tmp:/bin/sh >root/etc/passwd
cp -L --parents "$bin/postgres" "$bin/initdb" "$bin"/../lib/plpgsql.so "$bin"/../lib/dict_snowball.so $(ldd "$bin/postgres" "$bin/initdb" | grep -o '[[:space:]]/[^ :]*' | sort -u) root
find "/usr/share/postgresql/$version" ! -type d ! -name 'postgis*' -exec cp --parents -L -t root {} +
mkdir -p root/usr/share/zoneinfo; cp /usr/share/zoneinfo/UTC root/usr/share/zoneinfo
printf '%s\n' "$bin/initdb -D /tmp/data -A trust --no-sync --no-locale -U \$POSTGRES_USER" 'echo host all all all trust >>/tmp/data/pg_hba.conf' \
  "exec $bin/postgres -D /tmp/data -k /tmp -h '*' -c jit=off" >root/start
chmod -R a+rX root; tar -cf postgres.tar -C root .`, "sh", bin.Postgres)
	pack.Dir = dir
	out, err := pack.CombinedOutput()
	require.NoError(t, err, "%s", out)
	p.run(t, "import", "--quiet", "--change", "USER=999", "--change", `CMD=["/bin/sh","-e","/start"]`, filepath.Join(dir, "postgres.tar"), postgresImage)
}

// webService returns a service that starts listening after a second, and serves the given word on a port.
func webService(word string, port int) string {
	return fmt.Sprintf(`{image: %s, port: %d, env: {WORD: %s}, argv: [sh, -c, 'echo starting $WORD; sleep 1; echo $WORD >/index.html; exec httpd -f -p %[2]d -h /']}`, serverImage, port, word)
}

func TestJobsReachTheirOwnServiceContainers(t *testing.T) {
	t.Parallel()
	s, p := newSite(t), newPodman(t)
	importServers(t, p)
	a := s.agent(t, "beside", p.flags("--container-args", strings.Replace(runArgs, "none", "slirp4netns", 1), "--slots", "4")...)

	t.Log("two jobs at once have the same port, and each its own server")
	var ids []string
	for _, word := range []string{"one", "two"} {
		ids = append(ids, s.submit(t, a, "services: {web-a: "+webService(word, 8080)+"}\nrun: echo got $(busybox wget -qO- $WEB_A_HOST:$WEB_A_PORT); sleep 2"))
	}
	require.Regexp(t, `(?s)got one\n== log of the service web-a\nstarting one\n`, s.ends(t, ids[0], "succeeded"))
	require.Contains(t, s.ends(t, ids[1], "succeeded"), "got two\n")

	t.Log("a database for a job without an image, and two services for one with an image")
	require.Regexp(t, `(?s)shop\n== log of the service db.*ready to accept connections`, s.succeeds(t, a,
		"services: {db: {image: "+postgresImage+", port: 5432, env: {POSTGRES_USER: shop}}}\nrun: psql -Ath $DB_HOST -p $DB_PORT -U shop postgres -c 'select current_user'"))
	both := inImage + "services: {a: " + webService("first", 81) + ", b: " + webService("second", 82) + "}\n"
	require.Contains(t, s.succeeds(t, a, both+"run: echo $(wget -qO- $A_HOST:$A_PORT $B_HOST:$B_PORT)"), "first second\n")

	require.Regexp(t, `(?s)service db exited before it listened on port 1 \(exit status 3\).*no password`,
		s.fails(t, a, "attempt_limit: 1\nrun: 'true'\nservices: {db: {image: "+serverImage+", port: 1, argv: [sh, -c, 'echo no password; exit 3']}}"))
	require.Empty(t, p.containers(t, a))

	t.Log("a killed agent leaves no container")
	s.submit(t, a, both+"attempt_limit: 1\nrun: touch begun; sleep 600")
	a.awaitFile(t, "begun")
	require.Len(t, p.containers(t, a), 3)
	require.NoError(t, a.Kill())
	await(t, "the supervisors remove the containers", func() bool { return len(p.containers(t, a)) == 0 })
	a.start(t)
}
