//go:build e2e

// This file runs the install page verbatim, except for the addresses.

package install

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const (
	adminURL   = " --postgres postgres://admin:PASSWORD@db.example.org/postgres"
	secretSums = `find fleet 10.0.0.* -type f \( -name '*.key' -o -name '*.crt' -o -name '*.url' -o -name '*.ron' \) | sort | xargs sha256sum`
)

func TestInstalledFleetRunsAJob(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	page := manual(t, "A fleet")
	require.LessOrEqual(t, strings.Count(strings.ReplaceAll(page, "\\\n", ""), "\n"), 8, "commands")
	out := s.run(page)
	require.Contains(t, out, "\nhello from the fleet\n")
	require.Contains(t, out, `"RunList"`)
	require.NotContains(t, out, "PASSWORD")
	require.Contains(t, s.run(". fleet/env; forgeyard cluster status -o json"), `"voters_healthy": 3`)
	s.refuses("curl -sSf --cacert fleet/pki/api-ca.crt https://10.0.0.11:7480/v1/runs", "401")
	require.Empty(t, s.run("systemd-analyze verify 10.0.0.11/forgeyard.service 10.0.0.21/forgeyard-agent.service 2>&1 | grep forgeyard || true"))
	s.run("systemd-analyze verify 10.0.0.11/forgeyard.service 10.0.0.21/forgeyard-agent.service")
	s.run("forgeyard config check 10.0.0.12/forgeyard.ron")
	s.await("! ls 10.0.0.*/var/lib/forgeyard/first-start.json")

	t.Log("a second run destroys nothing, and a restarted daemon needs no flags")
	before := s.run(secretSums + "; cp fleet/hosts/10.0.0.11/daemon/first-start.json used-ticket")
	require.Zero(t, s.stopDaemon(11).cmd.ProcessState.ExitCode())
	require.NotContains(t, s.run(page), "not members yet")
	s.refuses("forgeyard init --host 10.0.0.11 --postgres-owner postgres://forgeyard_owner:typo@db.example.org/forgeyard "+
		"--postgres-app postgres://forgeyard_app:typo@db.example.org/forgeyard"+adminURL, "FY-INIT-002")
	require.Equal(t, before, s.run(secretSums))
	require.Len(t, strings.Fields(s.run(". fleet/env; forgeyard run list -o name")), 2)

	t.Log("the plan shows a changed setting, and an edit on a host stops it")
	require.Equal(t, 4, strings.Count(s.run("forgeyard fleet plan"), "up to date"))
	require.Contains(t, s.run("sed -i 's/level: Info/level: Warn/' fleet/settings.ron; forgeyard fleet plan"), "+ log: (level: Warn),\n  restart  forgeyard.service")
	s.refuses("echo '// ours' >>10.0.0.13/etc/forgeyard/forgeyard.ron; forgeyard fleet apply", "FY-FLEET-002")
	s.run("! grep Warn 10.0.0.*/etc/forgeyard/forgeyard.ron")
	s.refuses("cp -a fleet copy; echo 'agent: [x]' >>copy/fleet.yaml; forgeyard fleet plan --dir copy", "it has daemons, agents")

	storeAndRotate(s)

	t.Log("a machine under a second name is neither installed nor uninstalled")
	s.refuses("cp -a fleet twice; ln -s 10.0.0.12 alias; forgeyard fleet add agent alias --dir twice", "installed already")
	s.run("cmp fleet/fleet.yaml twice/fleet.yaml; sed -i 's/^agents: ./&alias, /' fleet/fleet.yaml")
	s.run("forgeyard fleet remove alias --yes; rm alias; test -e 10.0.0.12/var/lib/forgeyard/identity/node.key -a -e 10.0.0.12/opt/forgeyard/current")

	t.Log("renewal keeps an API certificate that was put on a host")
	s.run("c=10.0.0.12/etc/forgeyard/api; echo >>$c.crt; sha256sum $c.* >own; forgeyard fleet renew 10.0.0.12; sha256sum -c own")

	t.Log("another directory cannot take the database or the roles")
	s.refuses("forgeyard init --out other --host 10.0.0.31"+adminURL, "FY-INIT-002")
	s.refuses(`forgeyard init --out other --host 10.0.0.31 --postgres-owner "$(cat fleet/postgres/owner.url)" --postgres-app "$(cat fleet/postgres/app.url)"`, "FY-INIT-003")

	t.Log("a wiped first host cannot create a second cluster with its old ticket")
	for _, host := range []int{11, 12, 13} {
		s.stopDaemon(host)
	}
	s.run(`d=10.0.0.11/var/lib/forgeyard; rm -r $d; mkdir -p $d/identity; cp fleet/hosts/10.0.0.11/daemon/{node.*,ca.crt} $d/identity; cp used-ticket $d/first-start.json`)
	s.refuses("forgeyard daemon --config 10.0.0.11/forgeyard.ron", "FY-INIT-004")

	t.Log("a lost host is not forgotten while its certificate works")
	s.refuses("forgeyard fleet remove 10.0.0.21 --lost --yes", "was not revoked")
	s.run("test -e fleet/hosts/10.0.0.21/agent/agent.crt")
}

func TestStandaloneDaemonKeepsItsDataWhenConvertedToAFleet(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.env = append(s.env, "FORGEYARD_HTTP_LISTEN="+s.subnet+"1:7480", "FORGEYARD_AGENTS_LISTEN="+s.subnet+"1:7444", "FORGEYARD_ENDPOINTS=http://"+s.subnet+"1:7480")
	standalone := s.start(s.command(t.Context(), "exec "+standaloneManual(t, "One machine")))
	s.await("curl -sf $FORGEYARD_ENDPOINTS/readyz")
	require.Contains(t, s.run("forgeyard run exec -- echo from one machine"), "from one machine")
	run := strings.TrimPrefix(strings.TrimSpace(s.run("forgeyard run list -o name")), "run/")
	s.await("forgeyard agents list | grep '^local-trusted .* yes '")
	s.run("echo the password | forgeyard secret set PASSWORD --env shop/production")

	page := standaloneManual(t, "From one machine to a fleet")
	s.refuses("forgeyard init --adopt --out ~/.local/share/forgeyard --host 10.0.0.11", "still connected")
	require.Zero(t, standalone.stop())
	s.refuses("forgeyard init --out ~/.local/share/forgeyard --host 10.0.0.11", "--adopt")
	s.env = s.env[:len(s.env)-3]
	s.run(page)
	out := s.run(". ~/.local/share/forgeyard/env; forgeyard run logs " + run + "; forgeyard run exec -- echo from the fleet")
	require.Contains(t, out, "from one machine")
	require.Contains(t, out, "from the fleet")
	require.Regexp(t, `encrypts +1\n`, s.run(". ~/.local/share/forgeyard/env; forgeyard secret keys"), "the fleet has the standalone daemon's key")
	s.refuses("forgeyard standalone", "now belongs to a cluster")
}

func TestPrintedSetupSQLPreparesAnExternalDatabase(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	const init = "forgeyard init --host ci-1.example.org,fd00::12 --agent ci-1.example.org --database 'ci db' --postgres postgres://db.example.org"
	statements := s.run(init + " --print-sql")
	owner, err := os.ReadFile(filepath.Join(s.dir, "fleet/postgres/owner.url"))
	require.NoError(t, err)
	require.NotContains(t, statements, strings.FieldsFunc(string(owner), func(r rune) bool { return r == ':' || r == '@' })[2], "the password")
	s.refuses(init, "FY-INIT-001")
	for statement := range strings.SplitSeq(strings.TrimSuffix(statements, ";\n"), ";\n") {
		s.sql("admin", statement)
	}
	require.Contains(t, s.run(init), "the database is ready")
	s.run("for f in fleet/hosts/*/daemon/forgeyard.ron; do forgeyard config check --syntax-only $f; done")
}

func TestLogStreamingWorksBehindNginx(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.env = append(s.env, "FORGEYARD_HTTP_LISTEN="+s.subnet+"1:7480", "FORGEYARD_AGENTS_LISTEN="+s.subnet+"1:7444", "FORGEYARD_ENDPOINTS=http://"+s.subnet+"2:7480")
	s.start(s.command(t.Context(), "exec "+standaloneManual(t, "One machine")))
	conf := fmt.Sprintf(`daemon off; master_process off; pid nginx.pid; events {}
		http { access_log off; client_body_temp_path t; proxy_temp_path t; fastcgi_temp_path t; uwsgi_temp_path t; scgi_temp_path t;
		server { listen %[1]s2:7480; location / { proxy_pass http://%[1]s1:7480; } } }`, s.subnet)
	require.NoError(t, os.WriteFile(filepath.Join(s.dir, "nginx.conf"), []byte(conf), 0o644))
	s.start(s.command(t.Context(), "PATH=$PATH:/usr/sbin exec nginx -e stderr -p $SITE -c nginx.conf"))
	s.await("curl -sf $FORGEYARD_ENDPOINTS/readyz")
	// The job ends only after its first line has passed through the proxy, which shows that the log is not buffered.
	out := s.run(`mkfifo seen; forgeyard run exec -- sh -c "echo first; cat $SITE/seen" | { read -r line; echo "saw $line" >seen; cat; }`)
	require.Contains(t, out, "saw first")
}
