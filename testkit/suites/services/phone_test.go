//go:build e2e

// This file follows a person who has only a phone, from an alarm in the chat to a rollback and an undo.

package services

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/internal/rollouts"
)

// checkAccessibility runs axe-core on the open page, in both themes.
func (b tab) checkAccessibility() {
	b.t.Helper()
	cache, err := os.UserCacheDir()
	require.NoError(b.t, err)
	axe, err := os.ReadFile(filepath.Join(cache, "forgeyard", "axe.min.js"))
	require.NoError(b.t, err, "make programs installs axe-core")
	inTab(b, chromedp.Evaluate[bool](string(axe)+";true"))
	const violations = `axe.run({resultTypes: ["violations"]}).then(r => r.violations
		.filter(v => /serious|critical/.test(v.impact)).map(v => v.id + " " + v.nodes[0].html).join())`
	b.inEachTheme(func(theme string) {
		require.Empty(b.t, inTab(b, chromedp.Evaluate[string](violations, chromedp.EvalAwaitPromise)), theme)
	})
}

func TestPhoneUserSignsInWithATokenAndRollsBack(t *testing.T) {
	const subject = "Split <img src=x> the names into AccountHolderGivenNameAndFamilyNameColumns, and drop the old one"
	m, links := newNamedWithChat(t, "(?:The task|Split ‹img src=x›.*was rolled back|going back to Open the shop)")
	bucket := m.newBucket()
	m.run("env", "set", m.write("named.yaml", fmt.Sprintf(`{name: %s, hosts: %s, domains: [shop.test], rollout: {watch: 0s, backup_first: [%[1]s]},
  backup: {repository: 's3:%[3]s/shop', %s, secrets: [RESTIC_PASSWORD, AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY]}}`, production, rollouts.Label, bucket, distantCron())))
	m.run("secret", "import", filepath.Join(m.dir, "backup.env"), "--env", production)
	exe, err := os.Executable()
	require.NoError(t, err)
	live := func() string {
		var e model.Environment
		require.NoError(t, json.Unmarshal([]byte(m.run("env", "status", production, "-o", "json")), &e))
		return e.Live.Version
	}
	ship := func(commit, title, more string) string {
		m.write("service.yaml", fmt.Sprintf("run: [%q, service]\nhealth: {http: /up, steady: 0s}\nvolumes: {rows: rows}\n%s", exe, more))
		m.sh(fmt.Sprintf("CI_COMMIT_SHA=%s CI_COMMIT_TITLE=%q forgeyard ship %s", strings.Repeat(commit, 40), title, production))
		return live()
	}
	good := ship("a", "Open the shop", "")
	m.run("env", "exec", production, "--", "sh", "-c", "echo order >rows/1")
	m.run("env", "backup", production, "--init")
	bad := ship("b", subject, "before: ['true']\ntasks: {invoices: {run: ['false']}}")
	m.awaitReady(publicConsole, "shop.test")
	m.run("--endpoint", m.Nodes()[0].Socket(), "token", "create", "colleague", "--developer", "shop", "--out", m.dir+"/colleague.token")
	text, err := os.ReadFile(m.dir + "/colleague.token")
	require.NoError(t, err)
	token, b := strings.TrimSpace(string(text)), newTab(m)
	look := func(page string) {
		t.Helper()
		b.look("phone-" + page)
		b.when("main", `!e.querySelector("img")`)
		require.NotContains(t, inTab(b, chromedp.Evaluate[string]("location.href + document.cookie + document.documentElement.outerHTML")), token)
		t.Logf("%s is %d pixels long", page, inTab(b, chromedp.Evaluate[int]("document.documentElement.scrollHeight")))
	}
	signIn := func(text string) {
		b.when("#token", fmt.Sprintf("e.elements.password.value = %q", text))
		b.click("#token button")
	}

	t.Log("the chat's link asks for a token, and then leads to the linked page")
	code, out := m.try("env", "tasks", production, "--run", "invoices")
	m.await(fmt.Sprint("the chat has a link after exit status ", code, ": ", out), func() bool { return len(links) > 0 })
	link := <-links
	b.open(link)
	look("signin")
	signIn(token[:len(token)-1])
	b.shows("[role=alert].bad:not(#lost)", "FY-AUTH")
	look("refused")
	signIn(token)
	b.when("#command", fmt.Sprintf("location.href == %q", link))
	look("alarm")
	b.click("#open-log")
	b.shows("#log", good)
	for tab, want := range map[string]string{
		"history": subject[:60], "variables": "Stored secrets", "data": "before the migration of " + subject[:60],
	} {
		b.click("#tab-" + tab)
		b.shows("main", want)
		look(tab)
		if tab == "data" {
			b.shows(".snapshots", "requested by")
			b.click(`form:has([value="@backup"]) button`)
			b.shows("form.card", "Back up the environment")
			b.click("button[name=confirmed]")
			b.shows(".snapshots", "colleague")
			b.checkAccessibility()
		}
	}

	t.Log("the first screen says what runs, and has the buttons")
	b.click("#tab-overview")
	b.shows("#summary", subject[:60])
	b.shows("#summary .backup", " ")
	b.when("#site", `e.href == "https://shop.test/"`)
	look("overview")
	b.when("#theme", "e.getBoundingClientRect().top > document.querySelector(`main`).getBoundingClientRect().bottom")
	for _, button := range []string{"deploy", "rollback"} {
		b.when(`form[action$="/`+button+`"] button`, "(r => r.bottom <= innerHeight && r.right <= innerWidth)(e.getBoundingClientRect())")
	}

	t.Log("the rollback's confirmation shows the migration and the plan of its undo")
	b.click(`form[action$="/rollback"] button`)
	for _, fact := range []string{"Open the shop (" + good, "migration of " + subject[:60], "discards every write"} {
		b.shows("form.card", fact)
	}
	look("rollback")
	b.click("button[name=confirmed]")
	b.shows("#live", good)
	b.shows("#undo", "Undo the migration")
	look("rolled-back")
	require.Equal(t, good, live())
	m.await("the chat calls the version by its subject", func() bool {
		return len(links) > 0 && strings.Contains(<-links, "?rollout=")
	})
	require.Contains(t, m.run("env", "undo", production, "--dry-run"), "runs Open the shop ("+good+")")

	t.Log("a token without the permission sees the undo's plan, and why it cannot run it")
	b.click("#undo a")
	b.shows("#undo-plan", "discards every write")
	plan := inTab(b, chromedp.Evaluate[string]("location.href"))
	openPlanWith := func(token string) {
		b.click(`form[action$="/signout"] button`)
		b.when("#token", "true")
		b.open(plan)
		signIn(token)
		b.shows("#undo-plan", "discards every write")
	}
	m.run("--endpoint", m.Nodes()[0].Socket(), "token", "create", "deployer", "--out", m.dir+"/deployer.token",
		"--permission", "cluster.read,env.read:shop,env.deploy:shop")
	deployer, err := os.ReadFile(m.dir + "/deployer.token")
	require.NoError(t, err)
	openPlanWith(strings.TrimSpace(string(deployer)))
	b.shows("#lacks", "env.exec:"+production)
	b.when("#undo-plan", `!e.querySelector("form")`)

	t.Log("the undo takes the data back, and the site opens again")
	m.run("env", "exec", production, "--", "sh", "-c", "echo order >rows/2")
	openPlanWith(token)
	look("undo-plan")
	b.checkAccessibility()
	b.when("#undo-plan form", fmt.Sprintf("e.elements.typed.value = %q", production))
	b.click("button[name=confirmed]")
	b.shows("#undo-status", "The site is open")
	b.shows("#losses", "is in its snapshot")
	look("undone")
	m.await("the chat names the version in the cause of the maintenance", func() bool {
		return len(links) > 0 && strings.HasSuffix(<-links, consolePage)
	})
	b.checkAccessibility()
	visitor := &http.Client{Transport: m.transport(m.Hosts()[0], true), Timeout: patience}
	resp, err := visitor.Get(m.url("shop.test", "/"))
	require.NoError(t, err)
	require.NoError(t, resp.Body.Close())
	require.Equal(t, http.StatusOK, resp.StatusCode)
	m.run("env", "exec", production, "--", "sh", "-c", "test -e rows/1 && test ! -e rows/2")
	b.click("#tab-history")
	b.shows("#history li", "Discarded the writes to "+production)
	look("undo-history")

	t.Log("a minute of the chart opens its requests")
	b.click("#tab-overview")
	b.when(".chart .minute", "true")
	look("traffic")
	b.checkAccessibility()
	b.open("https://" + publicConsole + inTab(b, chromedp.Evaluate[string](
		`[...document.querySelectorAll(".chart .minute")].pop().getAttribute("href")`)))
	if !inTab(b, chromedp.Evaluate[bool](`Boolean(document.querySelector("#slowest li"))`)) {
		b.click("#before") // The host has reported the request after the end of its minute.
	}
	b.shows("#slowest", "GET /")
	look("minute")
	for _, page := range []string{"", "environments", "releases", "releases/shop/" + bad, "secrets", "audit", "fleet", "environments/" + production + "/log"} {
		b.open("https://" + publicConsole + "/console/" + page)
		look("page-" + strings.ReplaceAll(page, "/", "-"))
	}

	t.Log("no log has the token, and revoking it ends the session")
	require.NotContains(t, m.run("audit", "list", "-o", "json"), token[:len(token)-1])
	var logs int
	require.NoError(t, filepath.WalkDir(m.dir, func(path string, _ fs.DirEntry, err error) error {
		if err == nil && strings.HasSuffix(path, ".log") { // Other files may vanish during the walk.
			text, err := os.ReadFile(path)
			require.NoError(t, err)
			logs++
			require.NotContains(t, string(text), token[:len(token)-1], path)
		}
		return nil
	}))
	require.Greater(t, logs, 2)
	m.run("--endpoint", m.Nodes()[0].Socket(), "token", "revoke", "colleague")
	b.shows("#token", "Personal token")
}
