//go:build e2e

// This file runs previews with a real PostgreSQL and SQLite, and looks for what they leave on the disk.

package services

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/rollouts"
	"github.com/forgeyard/forgeyard/testkit/internal/runtimes"
)

const personal = "marked-address@example.org"

// previewTeam has the application web/production, whose page lists the customers of shop/production.
type previewTeam struct {
	*drillTeam
	port, securePort uint16
}

const customersPage = `image: image
port: 8080
secrets: [DATABASE_URL]
health: {steady: 0s}
drain: 1s
run:
  - sh
  - -c
  - |
    mkdir /tmp/cgi-bin; cd /tmp/cgi-bin; echo up >../index.html
    printf '#!/bin/sh\necho; psql -Atc "TABLE customers" "$DATABASE_URL" 2>&1' >list; chmod +x list
    exec httpd -f -p 8080 -h /tmp
`

func newPreviewTeam(t testing.TB, rt *runtimes.Runtime, forges ...string) previewTeam {
	m := previewTeam{port: unusedPort(t), securePort: unusedPort(t)}
	rt.Sh(t, "ip address add "+model.LocalAddress+"/32 dev lo")
	m.drillTeam = newDrillTeamWith(t, rt, fleet.Options{
		HTTPPort: m.port, HTTPSPort: m.securePort, Forges: forges,
		KeeperFlags: []string{"--private-address", model.LocalAddress},
	})
	m.sh("sed -i 's/^listen: 127.0.0.1/listen: private/' production.yaml; forgeyard env set production.yaml")
	m.server = model.LocalAddress
	m.deployWith("1", "backup: postgres")
	m.sql("postgres", "CREATE TABLE customers AS SELECT 1 id, '"+personal+"' mail")
	m.sh("printf visitors | forgeyard secret set SITE_PASSWORD --env web/previews")
	return m
}

func (m previewTeam) setTemplate(more string) {
	m.run("env", "set", m.write("web.yaml",
		"name: web/production\nhosts: "+rollouts.Label+"\ndomains: [web.example.org]\n"+
			"tls: none\nrollout: {watch: 0s, backup_first: none}\n"+
			"uses: {db: shop/production}\npreviews: {domain: '{name}.example.org', expire: 3d, "+more+"}"))
}

func (m previewTeam) shipping(name, migration string) string {
	m.write("web-service.yaml", customersPage+fmt.Sprintf("before: [sh, -c, 'psql -c \"%s\" $DATABASE_URL']",
		migration))
	return "forgeyard ship web/" + name + " --preview --service web-service.yaml --image " + m.image
}

func (m previewTeam) page(name string) string {
	return m.sh(fmt.Sprintf("curl -sS -u x:visitors -H 'Host: %s.example.org' http://%s:%d/cgi-bin/list",
		name, m.Hosts()[0].Address, m.port))
}

// filesOfPreviews returns those that have a text.
func (m previewTeam) filesOfPreviews(text string) string {
	return m.sh("cd " + filepath.Dir(filepath.Dir(m.folder)) + "; grep -rlsF '" + text + "' */*pr-* || true")
}

func TestPreviewsHaveTheirOwnScrubbedData(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
		m := newPreviewTeam(t, rt)
		m.snapshot("--init")
		m.setTemplate(`seed: [sh, -c, 'psql -c "INSERT INTO customers VALUES (7)" $DATABASE_URL']`)
		require.Contains(t, m.sh(m.shipping("pr-1", "CREATE TABLE customers (id int)")), "http://pr-1.example.org")
		require.Equal(t, "7\n", m.page("pr-1"))

		t.Log("a script that fails opens nothing")
		m.write("scrub.sql", "UPDATE customers SET missing = 1")
		m.setTemplate("data: production, scrub: scrub.sql")
		require.Regexp(t, `(?s)scrub\s+has\s+failed.*missing`, m.fails(m.shipping("pr-2", "SELECT")))

		t.Log("two branches have conflicting migrations, and the second gets the seed")
		m.write("scrub.sql", "\ufeffUPDATE customers SET mail = 'clean'\r\n")
		m.setTemplate("data: production, scrub: scrub.sql")
		t.Log(m.sh(m.shipping("pr-2", "ALTER TABLE customers ADD x int DEFAULT 2")))
		m.sql("postgres", "INSERT INTO customers VALUES (2); ALTER TABLE customers ADD phone text")
		m.snapshot()
		t.Log(m.sh(m.shipping("pr-3", "ALTER TABLE customers ADD x bool DEFAULT true")))
		m.sh(m.shipping("pr-2", "UPDATE customers SET x = x + 1"))
		require.Equal(t, "1|clean|3\n1|clean|t\n", m.page("pr-2")+m.page("pr-3"))
		require.Contains(t, m.filesOfPreviews("clean"), "seeds/")
		require.Empty(t, m.filesOfPreviews(personal))
		t.Log(m.run("env", "list"))

		t.Log("a new column keeps the old seed")
		m.sh("touch -d '2 days ago' " + m.folder + "/../*/seeds/*")
		require.Regexp(t, `(?s)warning.*customers\.phone`, m.sh(m.shipping("pr-3", "SELECT")+" --fresh"))
		require.Equal(t, "1|clean\n", m.page("pr-3"))

		t.Log("a host that is absent erases them when it returns")
		m.sh("forgeyard env delete web/pr-1 --yes; forgeyard env delete web/pr-2 --preview")
		require.NoError(t, m.Hosts()[0].Link.Kill())
		m.await("the host is absent", func() bool { return strings.Contains(m.run("host", "list"), "absent") })
		require.Contains(t, m.sh("forgeyard env delete web/pr-3 --yes"), "when it returns")
		_, doctor := m.try("cluster", "doctor")
		require.Contains(t, doctor, "FY-SVC-089")
		require.NoError(t, m.Hosts()[0].Link.Start())
		var left string
		defer func() { t.Log(left) }()
		m.await("no file is left", func() bool {
			left = m.sh("cd " + m.folder + "/../..; find */*pr-* -type f | grep -Ev '/(state|home|user).json' || true")
			return !strings.Contains(left, "pr-")
		})
		require.Equal(t, "1|"+personal+"|\n2||", m.sql("postgres", "TABLE customers"))
	}, runtimes.Podman)
}

func TestScrubLeavesOnlyCleanSQLiteAndTheNamedVolumes(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, _ *runtimes.Runtime) {
		m := newJournalTeam(t)
		service := strings.Replace(shopWithSQLite, "{storage: storage}", "{storage: storage, themes: themes}", 1)
		m.deploy("2", service)
		m.inside("mkdir " + personal + "; echo " + personal + " >" + personal + "/photo; echo dark >../themes/theme\n" +
			`sqlite3 -cmd '.timeout 9000' db "INSERT INTO orders VALUES (1, '` + personal + `')"` + "\n" +
			`sqlite3 queue "CREATE TABLE jobs AS SELECT '` + personal + `' mail"`)
		m.run("env", "backup", production, "--init")
		m.write("scrub.sql", "UPDATE orders SET note = 'clean'")
		m.run("env", "set", m.write("staging.yaml", "{name: shop/staging, copy_of: "+production+", background: true,\n"+
			"hosts: [env=production], rollout: {watch: 0s}, scrub: scrub.sql, keep_volumes: [themes]}"))
		require.Regexp(t, `queue\s+is\s+left\s+out`,
			m.run("env", "restore", "shop/staging", "--from", production, "--yes"))
		require.Equal(t, "1|clean\ndark\n", m.run("env", "exec", "shop/staging", "--", "sh", "-c",
			"sqlite3 storage/db 'SELECT * FROM orders'; cat themes/theme"))
		require.Empty(t, m.sh("cd "+m.folder+"/../staging; find -name '*marked*'; grep -rlF "+personal+" . || true"))
	}, runtimes.Podman)
}
