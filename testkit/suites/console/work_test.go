//go:build e2e

// This file tests more of the console pages that developers use. It reuses the fleet that the user journey test sets up.

package console

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/testkit/internal/giteatest"
)

// fetch returns the body of a page, or "" if there is no response.
func fetch(url string) string {
	answer, err := (&http.Client{Timeout: patience}).Get(url)
	if err != nil {
		return ""
	}
	defer answer.Body.Close()
	body, _ := io.ReadAll(answer.Body)
	return string(body)
}

func (s *site) submit(spec model.RunSpec) (id string) {
	text, err := json.Marshal(spec)
	require.NoError(s.t, err)
	return strings.TrimPrefix(s.cli(s.socket(0), "run", "submit", s.file("run.json", text), "-o", "name"), "run/")
}

func script(name, text string, needs ...string) model.JobSpec {
	return model.JobSpec{Name: name, Run: text, Needs: needs}
}

func (m *team) releaseByHand(b *browser) {
	environment := m.home + "environments/shop/production"
	b.open(environment + "?tab=hosts")
	b.follow(`#hosts a[href*="/log?host="]`)
	b.await("#log", "listening "+markup)
	b.noMarkup()
	b.open(environment)
	b.click(`form[action$="/rollback"] button`)
	b.await("form.card", "Roll the environment shop/production back to main.1-")
	require.Regexp(b.t, `removed\s+Add coupons`, b.eval(`document.getElementById("commits").innerText`))
	b.inspect("confirm-rollback")
	b.confirm()
	b.await("#live", "main.1-")
	b.await("#summary", "Open the shop")
	b.await("#rollout .title", "live")
	m.serves("main.1-")

	// Check that confirming an outdated deploy prompt has no effect. The version must be selected
	// explicitly, because the page does not preselect a version that was rolled back.
	b.eval(`document.querySelector("[name=version]").selectedIndex = 0`)
	b.click(`form[action$="/deploy"] button`)
	b.await("form.card", "Deploy main.3-")
	m.cli(m.api, "env", "deploy", "shop/production", b.eval(`document.querySelector("[name=version]").value`), "--wait")
	b.confirm()
	b.await("main", "FY-API-030")
	b.await("form.card", "Nothing changes")
	b.picture("refused")
	b.follow("form.card .row a")
	b.back() // The answer to a POST can be shown again.
	b.await("form.card", "Deploy main.3-")

	b.open(m.home + "releases")
	b.inspect("releases")
	b.follow(`#work a[href*="/releases/shop/main.1-"]`)
	b.inspect("release")
	first := b.eval("location.href")
	b.act("deploy", "Deploy main.1-")
	m.serves("main.1-")

	// The developer's permissions are limited to the channel stable.
	m.cli(m.api, "release", "channel", "set", "shop/other")
	b.open(first)
	b.await("main", "other")
	require.Equal(b.t, "stable", b.eval(`[...document.querySelectorAll("[name=channel]")].map(e => e.value)`))
	b.await("#left-out", "release.promote:shop/other")

	b.act("promote", "needs 1 approval")
	b.await("main", "Waits for approval")
	b.act("withdraw", "the channel keeps main.3-")
	b.await("#title", "Withdrawn")
	m.cli(m.api, "release", "promote", "shop", first[strings.LastIndex(first, "/")+1:], "--to", "stable")
	b.open(m.home)
	b.follow("#waiting a")
	b.click(`form[action$="/reject"] button`)
	b.await("form.card", "the channel keeps main.3-")
	b.eval(fmt.Sprintf(`document.querySelector("[name=reason]").value = %q`, markup))
	b.confirm()
	b.await("#title", "Rejected")
	b.await("#reason", ": "+markup)
	b.noMarkup()
	b.open(m.home + "releases")
	b.act("rollback-channel", "Roll the channel shop/stable back to main.1-")
	b.await("main", "rollback in shop/stable")

	// A revision that must stay healthy for a long time keeps the rollout in progress, so that the page can show it.
	exe, err := os.Executable()
	require.NoError(b.t, err)
	m.cli(m.api, "release", "create", "shop", "2.0.0", "--file", m.file("service.yaml", fmt.Appendf(nil, "run: [%q, service]\nhealth: {steady: 5m}\n", exe)))
	b.open(environment)
	b.act("deploy", "Deploy 2.0.0")
	b.until(`document.querySelectorAll(".steps .busy").length == 3 && document.querySelector(".steps td:nth-child(5) .busy")`)
	b.inspect("environment-rolling")
	b.act("abort", "Abort the rollout of 2.0.0")
	b.await("#rollout .title", "reverted")
	b.picture("environment-reverted")

	for page, want := range map[string]string{
		"repositories": shop, "repositories/" + shop: "Add coupons", "environments": "host-3", "agents": "slots", "builds": "Open the shop",
	} {
		b.open(m.home + page)
		b.await("main", want)
		b.inspect(strings.ReplaceAll(page, "/", "-"))
	}
	for query, want := range map[string]string{"text=COUPONS": "2", "text=coupons&state=failed": "1", "ref=main": "3", "ref=other": "0"} {
		b.open(m.home + "builds?" + query)
		require.Equal(b.t, want, b.eval(`document.querySelectorAll("#builds li").length`), query)
	}
}

func (m *team) untrustedText(b *browser) {
	const branch = `"><img/src=x/onerror=alert(1)>`
	m.commit("\x1b[2J\x1b]0;title\a"+markup, "test.sh",
		`printf '%s\n\033]8;;javascript:alert(1)\033\\a link\033]8;;\033\\\n\033[2J\033[31m</span><script>alert(1)</script>\n' '`+markup+`'; exit 1`)
	b.open(m.push(branch, "failure"))
	for _, want := range []string{markup, "a link", "</span><script>alert(1)</script>"} {
		b.await("#log", want)
	}
	b.await(".lead", "␛[2J")
	b.await(".meta", branch)
	b.noMarkup()
	b.submit("[name=find]", markup)
	b.await("#hits mark", markup)
	b.noMarkup()
	for _, page := range []string{"", "builds", "repositories/" + shop} {
		b.open(m.home + page)
		b.await("#builds", markup)
		b.await("#builds", branch)
		b.noMarkup()
	}
}

func (m *team) buildByHand(b *browser) {
	m.commit("Wait", "test.sh", "echo waiting; sleep 600")
	b.open(m.push("slow", "pending"))
	b.await("#log", "waiting")
	b.act("cancel-build", "slow at")
	b.await("#title", "cancelled")
	b.open(m.home + "repositories/" + shop)
	b.submit("[name=ref]", "slow")
	b.await("form.card", "Build slow of "+shop)
	b.confirm()
	b.await(".meta", "manual")
	b.await("#log", "waiting")
	b.act("cancel-run", "Cancel the job test")
	b.await("#job .title", "cancelled")
}

func (m *team) fork(b *browser) {
	m.cli(m.api, "repo", "set", shop, "--fork-pool", "forks")
	m.gitea.Call(developer, http.MethodPost, "/repos/"+shop+"/forks", giteatest.Object{}, nil)
	m.commit("Try an idea", "idea.txt", "1")
	m.git("push", "--quiet", m.gitea.PushURL(developer, developer+"/shop"), "HEAD:refs/heads/idea")
	m.gitea.Call(developer, http.MethodPost, "/repos/"+shop+"/pulls", giteatest.Object{"title": "Idea", "head": developer + ":idea", "base": "main"}, nil)
	b.open(m.home)
	b.await("#waiting", shop+"#")
	b.follow(`#waiting a[href*="/builds/"]`)
	b.await("main", "from a fork")
	b.picture("build-fork")
	b.act("approve-build", "Read it first")
	b.await("#title", "running")
	b.picture("build-fork-approved")
	b.act("cancel-build", "Try an idea") // The build is still waiting, because its pool has no agent.
	b.await("#title", "cancelled")
}

func (m *team) liveLog(b *browser) {
	gate := filepath.Join(m.Dir(), "gate")
	job := script("count", fmt.Sprintf(`[ $FORGEYARD_ATTEMPT = 2 ] || { echo the first attempt; exit 1; }
		seq 1200; until [ -e %[1]s1 ]; do sleep 0.1; done; seq 1201 1400; until [ -e %[1]s2 ]; do sleep 0.1; done; seq 1401 1600; sleep 600`, gate))
	job.Retries = 1
	stuck := script("train", "true")
	stuck.Labels = []string{"gpu"}
	page := m.home + "runs/" + m.submit(model.RunSpec{Name: "live", Jobs: []model.JobSpec{job, stuck}})
	b.open(page + "?job=count")
	b.await("#L1200", "1200")
	require.NoError(b.t, os.WriteFile(gate+"1", nil, 0o600))
	b.await("#L1400", "1400")
	b.inSight(1400)

	// A text selection survives the page's refreshes, and selected log lines survive a reload.
	b.eval(`getSelection().selectAllChildren(document.querySelector("#L905 span"))`)
	require.NoError(b.t, os.WriteFile(gate+"2", nil, 0o600))
	b.await("#logbar", "1,600 lines")
	require.Equal(b.t, "905", b.eval("getSelection()"))
	b.click("#L1390 a")
	b.eval(`document.querySelector("#L1392 a").dispatchEvent(new MouseEvent("click", {shiftKey: true, bubbles: true, cancelable: true}))`)
	b.leave(func() { b.eval("setTimeout(() => location.reload())") })
	require.Equal(b.t, "L1390,L1391,L1392", b.eval(`[...document.querySelectorAll(".picked")].map(e => e.id)`))
	b.inSight(1390)
	b.inspect("run-live")

	b.submit("[name=find]", "139")
	b.awaitInView("still")
	b.picture("run-live-search")

	b.follow("#attempts a")
	b.await("#log", "the first attempt")
	b.open(page + "?job=train")
	b.await("#waits", "gpu")
	b.open(m.home + "queues")
	b.await("main", "no agent carries gpu")
	b.inspect("queues")
	b.open(m.home + "agents")
	b.follow("main .list a")
	b.await("main", "count")
	b.inspect("agent")
	b.open(page)
	b.act("cancel-run", "2 of its 2 jobs have not ended")
	b.await("#title", "cancelled")

	b.open(m.home + "runs/" + m.submit(model.RunSpec{Name: "twice", Jobs: []model.JobSpec{script("one", "echo one"), script("two", "echo two")}}) + "?job=two")
	b.click(`#job form[action$="/rerun-run"] button`)
	b.await("form.card", "The job two is repeated")
	b.confirm()
	b.await("#log", "two")
	b.await(".jobs", "reused")
	b.open(m.home + "runs?name=wic")
	require.Equal(b.t, "2", b.eval(`document.querySelectorAll("#runs li").length`))
}

// largeRun checks the console's page for a run with 500 jobs. Job 400 fails, and nearly all others stay queued because no agent has their label.
func (m *team) largeRun(b *browser) {
	jobs := []model.JobSpec{script("prepare", "true")}
	for n := 2; n <= 500; n++ {
		job := script(fmt.Sprint("shard-", n), "echo compiling; echo 'main.go:3:7: undefined: total'; seq 100; exit 1", "prepare")
		if n != 400 {
			job.Labels = []string{"elsewhere"}
		}
		jobs = append(jobs, job)
	}
	page := m.home + "runs/" + m.submit(model.RunSpec{Name: "shards", Jobs: jobs})
	b.open(page)
	b.await("#failures", "shard-400")
	b.open(page)
	b.await("#log .failure", "undefined: total")
	b.await(".jobs tbody tr", "shard-400")
	require.Equal(b.t, "prepare,shard-400,498 jobs", b.eval(`[...document.querySelectorAll(".graph .name")].map(e => e.textContent)`))
	b.inspect("run-large")
	b.submit("[name=jobs]", "shard-49")
	require.Equal(b.t, "11", b.eval(`document.querySelectorAll(".jobs tbody tr").length`))
	b.open(page + "?page=9")
	b.await(".jobs tbody tr:last-child", "prepare")
}
