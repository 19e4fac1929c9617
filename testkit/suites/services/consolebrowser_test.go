//go:build e2e

// This file tests the console in Chromium with a real provider of sign-ins, and with a real PostgreSQL.

package services

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/farbucket"
	"github.com/forgeyard/forgeyard/testkit/internal/giteatest"
	"github.com/forgeyard/forgeyard/testkit/internal/runtimes"
)

func TestProviderSignsInBehindThePublicNameAndTheSessionOutlastsAFailover(t *testing.T) {
	gitea, a := giteatest.Start(t), startAuthority(t)
	gitea.AddUser("colleague")
	gitea.AddToGroup("colleague", "staff:developers")
	app := gitea.AddApplication()
	app.Allow("https://" + publicConsole)
	a.with(func() { a.options.Hosts = 1 })
	a.options.Console = fmt.Sprintf("(name: %q)", publicConsole)
	a.options.OIDC = app.Setting(`{"staff:developers": ["cluster.read", "env.read:shop", "env.deploy:shop"]}`)
	m := newNamedWith(t, a)
	m.setDomains(production, "shop.test")
	m.rollout("deploy", m.release("", "health: {http: /up, steady: 0s}"), "--wait")
	m.await("each daemon has registered", func() bool {
		return m.holds(`SELECT count(*) = 3 FROM forge.console_daemons`)
	})
	m.awaitReady(publicConsole)

	b, page := newTab(m), "https://"+publicConsole+consolePage
	b.open(page)
	b.click("#signin")
	b.when("#user_name", `e.value = "colleague"`)
	b.when("#password", fmt.Sprintf("e.value = %q, setTimeout(() => e.form.requestSubmit())", giteatest.Password))
	b.click("#authorize-app")
	b.when("#summary", fmt.Sprintf("location.href == %q", page))
	b.shows("#who", "colleague")

	t.Log("the daemon that serves the page dies between a plan and its confirmation")
	b.click(`form[action$="/begin-maintenance"] button`)
	b.shows("form.card", "Begin site maintenance")
	provenance := inTab(b, chromedp.Evaluate[string](`document.querySelector(".provenance").innerText`))
	serves := func(n *fleet.Node) bool { return strings.Contains(provenance, n.Name) }
	serving := m.Nodes()[slices.IndexFunc(m.Nodes(), serves)]
	leader, err := m.Leader(t.Context())
	require.NoError(t, err)
	if leader != serving {
		m.run("cluster", "transfer-leader", serving.Name, "--yes")
	}
	require.NoError(t, serving.Kill())
	_, err = m.Leader(t.Context())
	require.NoError(t, err)
	b.click("button[name=confirmed]")
	b.shows("#outages", "Site maintenance was begun")
	b.shows("#quorum-trouble", serving.Name+" is unreachable")
	b.shows("#who", "colleague")
	b.look("failover")
	require.True(t, m.holds(`SELECT count(*) = 1 FROM forge.environments WHERE maintenance->>'by' LIKE '%colleague'`))
}

func TestBrowserShowsAUsedPostgresAndUndoesAMigrationOfIt(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
		m := newLoggedTeam(t, rt)
		m.run("env", "set", m.write("app.yaml", "{name: "+migrating+", hosts: [env=production], "+
			"uses: {db: "+production+"}, rollout: {watch: 0s}}"))
		m.migrate("1", "SELECT")
		m.order(1)
		m.migrate("2", "DELETE FROM orders")
		m.migrate("3", "SELECT")
		m.awaitLog()
		require.Empty(t, m.orders())

		b := m.openTab(t.TempDir(), "")
		b.open(m.Nodes()[0].Endpoint() + "/console/environments/" + migrating + "?tab=data")
		b.shows(".store", "Its database "+production)
		b.shows(".store .log", "safe up to")
		b.click(".past summary")
		b.when(".past .command", `/--at \S+Z --from /.test(e.innerText)`)
		b.look("data-continuous")
		b.checkAccessibility()

		b.click("#migrations li:nth-child(2) a")
		b.shows("#undo-plan", "Undo the migration of 2, 3?")
		b.look("undo-used")
		b.when("#undo-plan form", fmt.Sprintf("e.elements.typed.value = %q", migrating))
		b.click("button[name=confirmed]")
		b.shows("#undo-status", "back to 1, on the data from before the migration")
		require.Equal(t, "1", m.orders())
		b.click("#tab-history")
		b.shows("#history", "undo of 2, 3")
		b.look("history-used")
		b.click("#tab-data")
		b.shows(".discarded .command", "--from "+production)
		b.look("data-undone")

		b.click("#tab-overview")
		b.shows("#version-2", "migration undone")
		b.when("#deploy", `e.elements.version.value === "1"`)
		b.look("overview-undone")
		b.when("#deploy", `e.elements.version.value = "2"`)
		b.click("#deploy button")
		b.shows(".note", "will run it again")
		b.look("deploy-undone")
	}, runtimes.Podman)
}

func TestBrowserShowsAStoppedBucketWhereverTheDataIsUsed(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
		m := newDrillTeam(t, rt, false)
		bucket := farbucket.New(t, m.bucket.Client.EndpointURL().Host, farbucket.Behavior{})
		m.sh("sed -i 's/" + m.bucket.Client.EndpointURL().Host + "/" + bucket.Addr + "/' production.yaml; " +
			"grep -q " + bucket.Addr + " production.yaml; forgeyard env set production.yaml")
		m.deployWith("1", "backup: postgres")
		m.sql("postgres", "CREATE TABLE orders (id bigint PRIMARY KEY)")
		m.snapshot("--init")
		m.run("env", "set", m.write("app.yaml", "{name: "+migrating+", hosts: [env=production], "+
			"uses: {db: "+production+"}, rollout: {watch: 0s}}"))
		m.migrate("1", "SELECT")
		m.awaitLog()
		b, console := m.openTab(t.TempDir(), ""), m.Nodes()[0].Endpoint()+"/console/"
		b.open(console)
		b.when("#running", `!document.querySelector("#troubled")`)

		bucket.Set(farbucket.Behavior{Refuses: true})
		m.order(1)
		began := time.Now()
		b.shows("#troubled", "it uses "+production+", where the continuous backup is safe only up to")
		t.Logf("the open page knows it after %s", time.Since(began))
		b.look("home-without-bucket")
		b.open(console + "environments/" + migrating)
		b.shows("#unsafe-data", "safe only up to")
		b.shows("main", "live, backup behind")
		b.look("overview-without-bucket")
		b.checkAccessibility()
		b.click("#tab-data")
		b.shows(".store .log", "safe only up to")
		b.look("data-without-bucket")
		require.Regexp(t, `(?s)live, backup behind.*safe\s+only`, m.run("env", "status", migrating))

		bucket.Set(farbucket.Behavior{})
		b.when(".store .log .good", `!document.querySelector("#unsafe-data")`)
	}, runtimes.Podman)
}

func TestBrowserFollowsAPreviewFromItsCreationToItsExpiry(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
		m := newPreviewTeam(t, rt)
		m.setTemplate("data: empty")
		m.sh("sed -i 's/expire: 3d/expire: 1m/' web.yaml; forgeyard env set web.yaml")
		b, console := m.openTab(t.TempDir(), ""), m.Nodes()[0].Endpoint()+"/console/"
		b.open(console)
		ship := m.shell("CI_COMMIT_SHA=" + strings.Repeat("c0ffee12", 5) + " " +
			m.shipping("pr-1", "SELECT pg_sleep(5)"))
		require.NoError(t, ship.Start())
		b.shows(".preview", "web/pr-1 is starting")
		require.NoError(t, ship.Wait())
		b.when(".preview", `/is ready at http:..pr-1.example.org · c0ffee1 .*expires/.test(e.innerText)`)
		b.look("home-preview")
		b.checkAccessibility()
		b.click(".preview a")
		b.shows("#preview", "A preview of web/production")
		b.look("overview-preview")
		b.open(console + "environments")
		b.shows(".preview", "web/pr-1")
		b.when("main", `!e.innerText.includes("pr-1")`)
		b.look("environments-after-expiry")
		require.NotContains(t, m.run("env", "list"), "pr-1")
	}, runtimes.Podman)
}
