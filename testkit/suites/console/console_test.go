//go:build e2e

// This file tests the console in a browser: every page, its actions, and what it shows when daemons die.

package console

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/deploy/deploytest"
	"github.com/forgeyard/forgeyard/testkit/fleet"
)

const markup = `<img src=x onerror=alert(1)>`

// pages lists the console's pages, each with a text that it must show after fill() has populated the test fleet.
var pages = [][2]string{
	{"", "the fleet works"}, {"fleet", "own view"},
	{"members", "Can stop now"}, {"leadership", "elected in term"},
	{"roles?why=scheduler", "PostgreSQL has epoch"},
	{"quorum?lose=node-b&lose=node-c", "NO QUORUM: 1 of 3"}, {"lag", "node-c"}, {"actors", "leadership-watcher"}, {"runs", markup},
	{"releases", "app/stable"}, {"deployments", "number 1"},
	{"maintenance", "nothing is blocked"}, {"recovery", "If the quorum is lost"}, {"audit", "release.promote"},
}

// fill creates sample content for the console's pages: a run with dependent jobs, a release that
// awaits approval, a deployment and a change of leader.
func (s *site) fill(api string) (run string) {
	type job struct {
		Name  string   `json:"name"`
		Argv  []string `json:"argv"`
		Needs []string `json:"needs,omitempty"`
	}
	say := []string{"echo", markup}
	spec, err := json.Marshal(map[string]any{"name": markup, "jobs": []job{
		{"fetch", say, nil}, {"lint", say, []string{"fetch"}}, {"build", say, []string{"fetch"}},
		{"test", []string{"sh", "-c", `echo "$0"; until [ -e "$1" ]; do sleep 0.1; done; echo second line`, markup, filepath.Join(s.Dir(), "go-on")}, []string{"build"}},
		{"package", say, []string{"lint", "test"}},
	}})
	require.NoError(s.t, err)
	run = strings.TrimPrefix(s.cli(api, "run", "submit", s.file("run.json", spec), "-o", "name"), "run/")
	s.cli(api, "release", "create", "app", "1.0.0", "--file", s.file("app.txt", []byte("app")))
	s.cli(api, "release", "channel", "set", "app/stable", "--publish", "downloads", "--approvals", "1")
	s.cli(s.socket(0), "release", "promote", "app", "1.0.0", "--to", "stable")
	s.cli(api, "deploy", "apply", s.file("modules.tar", deploytest.Artifact("v1")))
	s.cli(api, "cluster", "transfer-leader", "node-b", "--yes")
	return run
}

func (s *site) socket(i int) string {
	return "unix://" + filepath.Join(s.Nodes()[i].DataDir(), "admin.sock")
}

func TestConsolePagesAndActionsWorkInABrowser(t *testing.T) {
	s := start(t, fleet.Options{})
	nodeA, nodeB, nodeC := s.Nodes()[0], s.Nodes()[1], s.Nodes()[2]
	api, home := nodeA.Endpoint(), nodeC.Endpoint()+"/console/"
	runID := s.fill(api)
	b := newBrowser(t)
	signIn := func(endpoint string, flags ...string) { // signIn signs in at node-c with a link that the given endpoint has issued.
		b.open(s.cli(endpoint, append([]string{"console", "--address", nodeC.Endpoint()}, flags...)...))
		b.await("header", "Sign out")
	}
	name := func(page string) string { return strings.Split(page+"?", "?")[0] }

	t.Log("every page, in a read-only session")
	signIn(api, "--read-only")
	for _, page := range pages {
		content := b.peek(home+page[0], "main")
		require.NotContains(t, content, `action="/console/act/`, page[0])
		require.NotContains(t, content, "What to do:", page[0])
	}
	b.open(home + "members")
	b.await("#left-out", "cluster.manage")
	b.picture("read-only")
	require.Contains(t, b.eval(`fetch("/console/act/drain", {method: "POST", body: new URLSearchParams({node: "node-a"})}).then(r => r.text())`), "FY-AUTH-031")

	t.Log("the home page shows the machines")
	b.open(home)
	b.await("#machines", "leads")
	b.until(`[...document.querySelectorAll("#machines .loss")].filter(e => /^may fail now/.test(e.innerText))
		.length == 3`)
	b.await("#machines", "All daemons run on one machine")
	b.inspect("home-machines")

	t.Log("a run's log is live, and stays text")
	signIn(s.socket(0))
	b.open(home + "runs/" + runID + "?job=test")
	b.await("#log", markup)
	b.until(`document.getElementById("log").getBoundingClientRect().bottom <= innerHeight + 1`)
	b.noMarkup()
	require.NoError(t, os.WriteFile(filepath.Join(s.Dir(), "go-on"), nil, 0o644))
	b.await("#log", "second line")
	b.open(home + "deployments")
	b.click("main tbody a")
	b.await(".phases", "committed")
	b.inspect("deployment")
	for _, page := range pages {
		b.open(home + page[0])
		b.await("main", page[1])
		b.noMarkup()
		// Skip these pages here, because TestUserTracesAFailedBuildInTheConsole inspects them with more content.
		if page[0] != "" && page[0] != "releases" {
			b.inspect("healthy-" + name(page[0]))
		}
	}

	t.Log("actions ask first")
	b.open(home + "releases")
	b.follow("#waiting a")
	b.await("#title", "Withdraw")
	require.NotContains(t, b.eval(`document.getElementById("title").innerText`), "Approve", "it is the visitor's own")
	signIn(api)
	b.open(home + "releases")
	b.follow("#waiting a")
	b.act("approve", "Approve app 1.0.0")
	b.await("main", "Published")
	b.open(home + "maintenance")
	b.eval(`document.querySelector("[name=reason]:required").value = "` + markup + `"`)
	b.click("[value=NoReleasePromotion]")
	// This fleet admits local callers without a session, so it would not show the sign-in page by itself.
	b.open(home + "signin")
	b.await("main", "Personal token")
	b.open(home + "maintenance")
	b.until(`document.querySelector("[value=NoReleasePromotion]")?.checked`)
	b.click("#pause-form button")
	b.await("main", "from Normal to NoReleasePromotion?")
	b.inspect("confirm")
	b.click("button[name=confirmed]")
	b.await("#reason", markup)
	b.await("#change", "End maintenance")
	b.picture("in-maintenance")
	b.noMarkup()
	b.back()
	b.await("#result", "You have confirmed this already")
	s.cli(api, "cluster", "maintenance", "Normal", "--yes")
	b.open(home + "agents/agent-1")
	b.act("drain-agent", "Drain agent-1?")
	b.await("#title", "draining")
	b.act("undrain-agent", "Undrain agent-1?")
	b.await("#title", "ready")
	s.cli(api, "agents", "quarantine", "agent-1", "--reason", markup)
	b.await("main .banner.bad", markup)
	b.picture("agent-quarantined")
	b.act("release-agent", "End the quarantine of agent-1?")
	b.await("#title", "ready")
	b.open(home + "quorum")
	b.click("[value=node-a]")
	b.await("#whatif", "keeps working")

	t.Log("the open page follows the death of the leader")
	leader, err := s.Leader(t.Context())
	require.NoError(t, err)
	if leader.Name != nodeB.Name { // On a loaded machine, another election may have happened meanwhile.
		s.cli(api, "cluster", "transfer-leader", "node-b", "--yes")
	}
	b.open(home + "fleet")
	b.await("#leader", "node-b")
	b.eval("window.notReloaded = true")
	require.NoError(t, nodeB.Kill())
	leader, err = s.Leader(t.Context())
	require.NoError(t, err)
	b.await("#leader", leader.Name)
	b.await("main", "node-b is unreachable")
	require.Equal(t, "true", b.eval("window.notReloaded"))
	b.inspect("degraded")
	b.open(home + "members")
	b.click("button[value='" + nodeA.ID.String() + "']")
	b.until(`location.pathname == "/console/act/drain"`) // The page of the members gives the same reason.
	b.await("main", "would leave 1 of 3 voters")

	t.Log("without a quorum, and then without PostgreSQL too")
	require.NoError(t, nodeA.Kill())
	b.open(home + "fleet")
	b.await(".banner.bad:not(#lost)", "NO QUORUM")
	b.await("#quorum-trouble", "node-c cannot reach the other daemons")
	b.picture("noquorum")
	for _, page := range pages {
		require.Contains(t, b.peek(home+page[0], ".banner.bad:not(#lost)"), "NO QUORUM", page[0])
	}
	require.NoError(t, s.StopPostgres(t.Context()))
	b.open(home + "runs")
	b.await("main", "FY-DB-")
	run(b, chromedp.EmulateViewport(390, 760))
	b.open(home + "fleet")
	b.await("main", "cannot write to PostgreSQL")
	require.Equal(t, "true", b.eval("document.documentElement.scrollWidth <= 390"), "it fits a narrow screen")

	t.Log("the page says when its own daemon dies")
	require.NoError(t, nodeC.Kill())
	b.await("#lost", "does not answer")
	b.eval("scrollTo(0, document.body.scrollHeight)")
	b.until(`scrollY > 0 && document.getElementById("lost").getBoundingClientRect().top >= 0`)
	b.inspect("frozen")
}
