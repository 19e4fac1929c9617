//go:build e2e

// This file tests a developer's day with a running service, in a browser: its settings, its log, its traffic, and a
// deployment that crashes.

package console

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
)

func TestConsoleShowsARunningService(t *testing.T) {
	s, b := start(t, fleet.Options{Nodes: 1, Hosts: 2, Secrets: true}), newBrowser(t)
	m := &team{site: s, api: s.socket(0), home: s.Nodes()[0].Endpoint() + "/console/", port: freePort(t)}
	exe, err := os.Executable()
	require.NoError(t, err)
	crash, page := filepath.Join(m.Dir(), "crash"), m.home+"environments/shop/staging"
	release := func(version, run, more string) {
		service := fmt.Appendf(nil, "run: %q\nhealth: {http: /up, steady: 200ms}\ndrain: 1s\n%s", run, more)
		m.cli(m.api, "release", "create", "shop", version, "--file", m.file("service.yaml", service))
	}
	setSecret := func(value string) {
		b.open(page + "?tab=variables")
		b.follow("#secrets p a")
		b.submit("#set-secret [name=name]", "API_KEY")
		b.picture("running-set-secret")
		b.submit("[name=value]", value)
		b.await("#result", "API_KEY is stored")
		b.follow("#result a")
	}
	for _, h := range m.Hosts() {
		m.cli(m.api, "host", "label", h.Name, "env=test")
	}
	settings := fmt.Sprintf("name: shop/staging\nhosts: env=test\nlisten: %s\nrollout: {watch: 5m}\nenv: {GREETING: %q, REGION: north}", m.port, markup)
	m.cli(m.api, "env", "set", m.file("env.yaml", []byte(settings)))
	m.cli(m.api, "env", "set", m.file("env.yaml", []byte("name: shop/production\nhosts: env=test")))
	setSecret("the-first-value")
	release("1", "seq -f 'order %g' 400; echo key=$API_KEY; exec "+exe+" service", "secrets: [API_KEY]\ntasks: {report: {run: sleep 600}}")
	m.cli(m.api, "env", "deploy", "shop/staging", "1", "--wait")
	m.serves("1")
	for _, path := range strings.Fields(strings.Repeat("/ / / /fail / / / / / / / / / / / / / / / / / / / / / / / / / / ", 2)) {
		fetch("http://" + net.JoinHostPort(m.Hosts()[0].Address.String(), m.port) + path)
	}

	t.Log("a new secret leads to a restart")
	b.open(page + "?tab=variables")
	b.await("#variables", markup)
	b.await("#secrets", "API_KEY")
	b.noMarkup()
	setSecret("the-second-value")
	b.await("#newer-secrets", "API_KEY")
	b.picture("running-secret")
	b.follow("#newer-secrets button")
	b.await("form.card", "They get the newer value of API_KEY")
	b.confirm()
	b.await("#rollout .title", "Restart 1")
	b.await("#rollout .title", "live")
	b.until(`!document.getElementById("newer-secrets")`)

	t.Log("a task can be cancelled")
	b.follow("#tab-tasks")
	b.act("run-task", "report")
	b.act("cancel-task", "Cancel the task report")
	b.await("#commands", "cancelled by")
	b.await("#command .title", "cancelled")

	t.Log("maintenance comes first on the page")
	t.Log(m.cli(m.api, "env", "maintenance", "on", "shop/staging", "--reason", markup, "--allow", "203.0.113.7"))
	b.open(page)
	b.await(".banner.outage", "shop/staging is in site maintenance")
	b.noMarkup()
	b.picture("running-maintenance")
	b.act("end-maintenance", "End site maintenance of shop/staging?")
	m.serves("1")
	b.open(page + "?tab=variables")
	b.click(`#variable-GREETING button`)
	b.await("form.card", "GREETING is")
	require.Equal(t, markup, b.eval(`document.querySelector("[name=value]").value`))
	b.noMarkup()
	b.inspect("running-variable")

	t.Log("a deployment that crashes says why on its own page")
	b.open(page)
	release("2", fmt.Sprintf("%s service & until [ -e %s ]; do sleep 0.1; done; echo out of coupons; exit 7", exe, crash), "")
	b.until(`document.getElementById("version-2")`)
	require.Equal(t, "1", b.eval(`document.querySelector("[name=version]").value`), "a refresh keeps the choice")
	m.cli(m.api, "env", "deploy", "shop/staging", "2", "--wait")
	b.open(page + "?tab=history")
	b.inspect("running-history")
	b.follow("#history a")
	require.NoError(t, os.WriteFile(crash, nil, 0o600))
	b.await("#undone", "exit status 7")
	b.await("#rollout .title", "rolled back")
	require.Equal(t, "0", b.eval(`document.querySelectorAll(".steps td:last-child .good").length`))
	b.await("#traffic", "errors")
	b.until(`document.querySelectorAll(".chart .mark").length == 4 && document.querySelector(".chart .errors")`)
	require.NotContains(t, b.eval(`document.getElementById("traffic").innerText`), "slowest took 0.0 ms")
	b.inspect("running")
	require.Regexp(t, `last hour +\d+ requests, \d+ errors`, m.cli(m.api, "env", "status", "shop/staging"))
	b.open(m.home + "environments/shop/production")
	require.Empty(t, b.eval(`document.querySelector("[name=version]").value`), "1 has run only in shop/staging")
	require.Regexp(t, `^2 \(rolled back in shop/staging\) · \d{4}-`, b.eval(`document.getElementById("version-2").text`))

	t.Log("the log of all hosts opens at its end, and can be searched")
	b.open(page)
	b.follow("#open-log")
	b.await("#logbar", "The last 500 lines")
	b.until(`(log => log.scrollTop > 0 && log.scrollHeight - log.scrollTop - log.clientHeight < 2)(document.getElementById("log"))`)
	b.await("#log", "listening "+markup)
	b.await("#log", "successful health probes (GET /up) are left out")
	require.NotContains(t, b.eval(`document.getElementById("log").innerText`), "GET /up HTTP")
	b.noMarkup()
	b.picture("running-log")
	b.follow("#older")
	b.await("#logbar", "Newest lines")
	b.submit("[name=grep]", "^order 7$|^key=|coupons")
	for _, want := range []string{m.Hosts()[0].Name + " 1 ", m.Hosts()[1].Name + " 1 ", "order 7", "key=", "out of coupons"} {
		b.await("#log", want)
	}
	require.NotRegexp(t, "order 70|-value", b.eval(`document.getElementById("log").innerText`))
	b.eval("scrollTo(0, document.body.scrollHeight)")
	b.awaitInView("still")
	b.submit("[name=grep]", "(")
	b.await("main", "missing closing )")
	b.open(page + "/log?log=requests&grep=/fail")
	b.await("#log", "500 GET")
	b.open(page + "/log?host=" + m.Hosts()[1].Name)
	b.await("h1", "Log of the environment shop/staging")
	m.Hosts()[1].Partition()
	b.open(page + "/log?grep=coupons|listening")
	b.await("#troubles", m.Hosts()[1].Name)
	b.await("#log", "listening")
	b.inspect("running-log-search")
	m.Hosts()[1].Heal()

	b.open(page)
	b.act("stop", "Stop the environment shop/staging?")
	b.await("#title", "stopped")
	b.until(`!document.querySelector('form[action$="/restart"]')`)
}
