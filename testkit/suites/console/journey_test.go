//go:build e2e

// This file tests a developer's journey in a browser: from a failed commit status at Gitea to a release on three hosts.

package console

import (
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	cdpbrowser "github.com/chromedp/cdproto/browser"
	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/giteatest"
)

// TestMain also lets the test binary act as the HTTP service that the tests deploy.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == "service" {
		fmt.Println("\x1b[32mlistening\x1b[0m", markup)
		log.Fatal(http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			switch r.URL.Path {
			case "/fail":
				w.WriteHeader(http.StatusInternalServerError)
			case "/up":
				fmt.Printf("%s \"GET /up HTTP/1.1\" \x1b[32m200\x1b[0m\n", r.RemoteAddr)
			}
			fmt.Fprint(w, os.Getenv("FORGEYARD_VERSION"))
		})))
	}
	os.Exit(m.Run())
}

const (
	shop      = giteatest.Owner + "/shop"
	developer = "developer"
	groups    = `{"staff:developers": ["cluster.read", "run.read", "run.submit", "run.cancel", "build.read:acme/*", "build.start:acme/shop", "build.cancel:acme/shop",
		"build.approve:acme/shop", "release.read:shop/*",
		"release.approve:shop/stable", "release.promote:shop/stable", "env.read:shop/*", "env.deploy:shop/production"]}`
)

const buildFile = `
jobs:
  fetch: {run: echo fetched}
  lint: {needs: [fetch], run: echo no findings}
  test:
    needs: [fetch]
    steps:
      - {name: prepare, run: 'printf "downloading 10%%\rdownloading 100%%\n"'}
      - {name: unit tests, run: sh test.sh}
    outputs: [{name: report, path: report, when: always}]
  package: {needs: [fetch, lint, test], run: 'mkdir dist && cp service.yaml *.txt dist', outputs: [{name: app, path: dist}]}
release:
  - {project: shop, files: [package/app], only: {branches: [main]}, promote: stable}
`

// testScript prints 20,000 lines, including those that announce the steps. While the file %s exists, line 7,000 reports a failure.
const testScript = `
mkdir report && echo '<script>document.title = "rendered"</script> 1 test failed' >report/index.html
broken=0; [ -e %q ] && broken=1
awk -v broken=$broken 'BEGIN { for (n = 4; n <= 20000; n++)
  if (broken && n == 7000) print "\033[1;31m--- FAIL\033[0m: TestCheckout (0.02s)"
  else if (broken && n == 7001) print "    cart_test.go:41: the total is 90, not 100"
  else printf "\033[32m--- PASS\033[0m: TestCart/case_%%d (0.00s)\n", n }'
exit $broken
`

// team is a test fleet that builds a repository from a Gitea server, and deploys the result to three hosts.
type team struct {
	*site
	gitea            *giteatest.Server
	api, home        string
	checkout, broken string
	port             string // the service's port
}

func newTeam(t *testing.T) *team {
	m := &team{gitea: giteatest.Start(t), checkout: t.TempDir(), broken: filepath.Join(t.TempDir(), "broken")}
	forge := fmt.Sprintf(`Gitea(name: "work", url: %q, token: File(%q), secret: File(%[2]q))`, m.gitea.URL, m.gitea.TokenFile)
	m.gitea.AddUser(developer)
	m.gitea.AddToGroup(developer, "staff:developers")
	app := m.gitea.AddApplication()
	m.site = start(t, fleet.Options{Nodes: 1, Hosts: 3, Forges: []string{forge}, OIDC: app.Setting(groups)})
	app.Allow(m.Nodes()[0].Endpoint())
	m.api, m.home = m.socket(0), m.Nodes()[0].Endpoint()+"/console/"
	m.port = freePort(t)
	for _, h := range m.Hosts() {
		m.cli(m.api, "host", "label", h.Name, "env=production")
	}
	m.gitea.Call(giteatest.Owner, http.MethodPost, "/user/repos", giteatest.Object{"name": "shop", "default_branch": "main"}, nil)
	m.cli(m.api, "repo", "add", "work", shop, "--release", "main=shop/stable")
	m.cli(m.api, "env", "set", m.file("env.yaml", []byte("name: shop/production\nhosts: env=production\nfollow: shop/stable\nlisten: "+m.port)))
	exe, err := os.Executable()
	require.NoError(t, err)
	m.git("init", "--quiet", "--initial-branch=main")
	m.commit("Open the shop", ".forgeyard.yaml", buildFile, "test.sh", fmt.Sprintf(testScript, m.broken), "prices.txt", "1",
		"service.yaml", fmt.Sprintf("run: [%q, service]\n", exe))
	return m
}

func freePort(t *testing.T) string {
	l, err := net.Listen("tcp", "127.0.0.11:0")
	require.NoError(t, err)
	_, port, _ := net.SplitHostPort(l.Addr().String())
	require.NoError(t, l.Close())
	return port
}

func (m *team) git(args ...string) string {
	m.t.Helper()
	cmd := exec.Command("git", append([]string{"-c", "user.name=developer", "-c", "user.email=developer@example.org"}, args...)...)
	cmd.Dir, cmd.Env = m.checkout, append(os.Environ(), "GIT_CONFIG_GLOBAL="+os.DevNull)
	out, err := cmd.CombinedOutput()
	require.NoError(m.t, err, "%s", out)
	return strings.TrimSpace(string(out))
}

// commit creates a commit. files holds alternating names and contents.
func (m *team) commit(title string, files ...string) {
	for i := 0; i < len(files); i += 2 {
		require.NoError(m.t, os.WriteFile(filepath.Join(m.checkout, files[i]), []byte(files[i+1]), 0o600))
	}
	m.git("add", ".")
	m.git("commit", "--quiet", "--allow-empty", "-m", title)
}

// push pushes HEAD to a branch, and waits until its commit status at Gitea has the given state. It returns the URL that the status links to.
func (m *team) push(branch, state string) (link string) {
	m.t.Helper()
	m.git("push", "--quiet", m.gitea.PushURL(giteatest.Owner, shop), "HEAD:refs/heads/"+branch)
	commit := m.git("rev-parse", "HEAD")
	require.Eventually(m.t, func() bool { return m.gitea.Status(shop, commit, "forgeyard/push") == state }, patience, 5*poll)
	for page := 1; ; page++ {
		var list []struct {
			Context string
			Link    string `json:"target_url"`
		}
		m.gitea.Call(giteatest.Owner, http.MethodGet, fmt.Sprintf("/repos/%s/statuses/%s?page=%d", shop, commit, page), nil, &list)
		for _, s := range list {
			if s.Context == "forgeyard/push" {
				return s.Link
			}
		}
	}
}

// serves waits until every host serves a version with the given prefix.
func (m *team) serves(version string) {
	m.t.Helper()
	for _, h := range m.Hosts() {
		require.Eventually(m.t, func() bool {
			return strings.HasPrefix(fetch("http://"+net.JoinHostPort(h.Address.String(), m.port)), version)
		}, patience, poll, h.Name)
	}
}

// act clicks the button of an action, checks the text of its confirmation page, and confirms.
func (b *browser) act(action, question string) {
	b.t.Helper()
	b.click(`form[action$="/` + action + `"] button`)
	b.await("form.card", question)
	b.confirm()
}

func (b *browser) confirm() {
	b.t.Helper()
	b.leave(func() { b.click("button[name=confirmed]") })
}

// awaitInView waits until the element with the given id lies wholly within the window.
func (b *browser) awaitInView(id string) {
	b.t.Helper()
	const isInView = `(r => r.height > 0 && r.top >= 0 && r.bottom <= innerHeight)`
	b.until(fmt.Sprintf(`%s(document.getElementById(%q).getBoundingClientRect())`, isInView, id))
}

// back presses the browser's Back button.
func (b *browser) back() {
	b.t.Helper()
	b.leave(func() { b.eval("setTimeout(() => history.back())") })
}

// leave calls do, which navigates to another page, and waits until that page has loaded.
func (b *browser) leave(do func()) {
	b.t.Helper()
	b.eval("window.left = true")
	do()
	b.until(`!window.left && document.readyState == "complete"`)
}

func (b *browser) follow(selector string) { b.t.Helper(); b.leave(func() { b.click(selector) }) }

// submit types into a field and sends its form.
func (b *browser) submit(selector, text string) {
	b.t.Helper()
	b.leave(func() {
		b.eval(fmt.Sprintf(`(e => (e.value = %q, setTimeout(() => e.form.requestSubmit())))(document.querySelector(%q))`, text, selector))
	})
}

// download clicks a link, and returns the file that the browser has saved.
func (b *browser) download(selector, name string) string {
	b.t.Helper()
	dir := b.t.TempDir()
	_, err := chromedp.Call(b.ctx, cdpbrowser.SetDownloadBehavior, cdpbrowser.SetDownloadBehaviorParams{Behavior: "allow", DownloadPath: dir})
	require.NoError(b.t, err)
	b.click(selector)
	var content []byte
	require.Eventually(b.t, func() bool {
		content, err = os.ReadFile(filepath.Join(dir, name))
		return err == nil && len(content) > 0
	}, patience, poll)
	return string(content)
}

// inSight waits until the given line of the log is visible in the browser.
func (b *browser) inSight(line int) {
	b.t.Helper()
	b.until(fmt.Sprintf(`((line, log) => line.height && line.top >= log.top && line.bottom <= log.bottom)(
		document.getElementById("L%d").getBoundingClientRect(), document.getElementById("log").getBoundingClientRect())`, line))
}

func TestUserTracesAFailedBuildInTheConsole(t *testing.T) {
	m, b := newTeam(t), newBrowser(t)
	m.push("main", "success")
	m.serves("main.1-")
	m.cli(m.api, "release", "channel", "set", "shop/stable", "--approvals", "1")
	require.NoError(t, os.WriteFile(m.broken, nil, 0o600))
	m.commit("Lower the prices", "prices.txt", "2")
	m.commit("Add coupons to the checkout", "coupons.txt", "10 %")

	t.Log("follow the failed commit status, and sign in")
	b.open(m.push("main", "failure"))
	b.await("h1", "Sign in")
	b.inspect("signin")
	b.follow("#signin")
	b.eval(fmt.Sprintf(`document.getElementById("user_name").value = %q`, developer))
	b.submit("#password", giteatest.Password)
	b.click("#authorize-app")
	b.await("h1", shop+"#2")
	require.Contains(t, b.peek(m.home+"repositories/"+shop, "main"), "last called", "Gitea's webhook has reported it")

	t.Log("the log opens at the failing line")
	b.await("#failures", "test")
	b.await("#logbar", "20,000 lines")
	b.await("#L7000", "--- FAIL: TestCheckout")
	b.inSight(7000)
	require.Equal(t, "--- FAIL", b.eval(`document.querySelector("#L7000 .f1.bold").innerText`))
	b.inspect("build-failed")
	failed := b.eval("location.href")
	b.follow("#step-1")
	require.Equal(t, "downloading 100%", b.eval(`document.querySelector("#L2 span").innerText`))
	b.submit("[name=find]", "pass: testcart/CASE_1999")
	b.await("#hits", "11 lines")
	b.follow(".hits a:last-child")
	b.inSight(19999)
	b.inspect("search")
	require.Equal(t, 20000, strings.Count(b.download("#raw", "test.log"), "\n"))

	t.Log("download the report, which the browser never shows")
	b.follow("#outputs a")
	b.inspect("output")
	link := b.eval(`document.querySelector("#files a").href`)
	b.eval(`document.querySelector("#files a").removeAttribute("download")`) // Turn the link into a plain navigation, as if the user had opened its URL.
	require.Contains(t, b.download("#files a", "index.html"), "1 test failed")
	require.Contains(t, b.eval("document.title"), "Output report")
	require.Equal(t, "application/octet-stream,attachment; filename=index.html,sandbox; default-src 'none',nosniff", b.eval(fmt.Sprintf(
		`fetch(%q).then(r => ["content-type", "content-disposition", "content-security-policy", "x-content-type-options"].map(h => r.headers.get(h)))`, link)))
	require.True(t, strings.HasPrefix(b.download("a.button", "report.tar.zst"), "\x28\xb5\x2f\xfd"), "the archive is in zstd")
	b.open(link + ".missing")
	b.await("main", "the output has no file")

	t.Log("rerun")
	require.NoError(t, os.Remove(m.broken))
	b.open(failed)
	b.act("rerun-build", "The jobs that did not succeed")
	b.await("h1", shop+"#3")
	b.await(".delivery", "Waits for approval")
	b.await(".jobs", "reused")
	rerun := b.eval("location.href")

	t.Log("approve, having seen what changes")
	b.open(m.home)
	b.await("#waiting", "to the channel stable")
	b.inspect("home")
	b.follow("#waiting a")
	b.await("#commits", "Lower the prices")
	b.await("#commits", "Add coupons to the checkout")
	require.Regexp(t, `(?s)added.*coupons.txt.*changed.*prices.txt`, b.eval(`document.getElementById("files").innerText`))
	b.inspect("promotion")
	b.act("approve", "shop/production follows this channel")

	t.Log("watch the rollout end")
	b.follow("#followers a")
	b.await("#live", "main.3-")
	b.await("#rollout .title", "live")
	b.until(`document.querySelectorAll(".steps td:last-child .good").length == 3`)
	m.serves("main.3-")
	b.picture("environment")
	b.open(rerun + "?job=test")
	b.await(".delivery", "live")
	b.inspect("build")

	t.Run("roll back, deploy, promote and reject", func(t *testing.T) { m.releaseByHand(&browser{t, b.ctx}) })
	t.Run("what a push chooses stays text", func(t *testing.T) { m.untrustedText(&browser{t, b.ctx}) })
	t.Run("start and cancel a build", func(t *testing.T) { m.buildByHand(&browser{t, b.ctx}) })
	t.Run("approve a fork's commit", func(t *testing.T) { m.fork(&browser{t, b.ctx}) })
	t.Run("a live log", func(t *testing.T) { m.liveLog(&browser{t, b.ctx}) })
	t.Run("a large run", func(t *testing.T) { m.largeRun(&browser{t, b.ctx}) })
}
