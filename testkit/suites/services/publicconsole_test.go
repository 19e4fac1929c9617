//go:build e2e

// This file tests the console at its public name in Chromium, on a fleet of one server.

package services

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"
)

// tab is a Chromium tab.
type tab struct {
	*team
	ctx context.Context
}

// newTab returns a tab that trusts Pebble, the test ACME server, and reaches port 443 of the console's domain.
func newTab(m named) tab {
	home := m.t.TempDir()
	require.NoError(m.t, os.MkdirAll(home+"/.pki/nssdb", 0o700))
	m.output(nil, "certutil", "-d", "sql:"+home+"/.pki/nssdb", "-A", "-t", "C,,", "-n", "pebble", "-i", writeCertificate(m.t, m.root))
	return m.openTab(home, fmt.Sprintf("MAP %s:443 %s:%d, ", publicConsole, m.Hosts()[0].Address, m.options.HTTPSPort))
}

// openTab starts Chromium with a home folder. It reaches only 127.0.0.1, and the names that the rules map.
func (m *team) openTab(home, rules string) tab {
	rules += "MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"
	ctx, exit := chromedp.NewExecAllocator(context.Background(), append(chromedp.DefaultExecAllocatorOptions[:],
		chromedp.Env("HOME="+home), chromedp.NoSandbox, chromedp.DisableGPU, chromedp.WSURLReadTimeout(patience),
		chromedp.Flag("no-proxy-server", true), chromedp.Flag("host-resolver-rules", rules))...)
	ctx, closeTab := chromedp.NewContext(ctx)
	m.t.Cleanup(func() { closeTab(); exit() })
	require.NoError(m.t, chromedp.Do(ctx))
	return tab{m, ctx}
}

func inTab[T any](b tab, action chromedp.Action[T]) T {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.ctx, patience)
	defer cancel()
	result, err := chromedp.Run(ctx, action)
	require.NoError(b.t, err)
	return result
}

// open navigates to a URL. It fails the test if Chromium does not trust the certificate.
func (b tab) open(url string) { b.t.Helper(); inTab(b, chromedp.Navigate(url)) }

// when waits until the loaded page has an element that matches selector, and for which the JavaScript expression is true. The expression calls the element e.
func (b tab) when(selector, expression string) {
	b.t.Helper()
	script := fmt.Sprintf(`(e => document.readyState == "complete" && Boolean(e && (%s)))(document.querySelector(%q))`, expression, selector)
	b.await(selector+": "+expression, func() bool {
		holds, _ := chromedp.Run(b.ctx, chromedp.Evaluate[bool](script)) // The error is ignored, because the evaluation fails while the page is navigating.
		return holds
	})
}

func (b tab) shows(selector, text string) {
	b.t.Helper()
	b.when(selector, fmt.Sprintf("e.innerText.includes(%q)", text))
}

func (b tab) click(selector string) { b.t.Helper(); b.when(selector, "setTimeout(() => e.click())") }

// look checks that the page needs no horizontal scrolling at laptop width or at phone width. It leaves the viewport
// at phone width. If FORGEYARD_SCREENSHOTS names a folder, it saves screenshots of both themes there.
func (b tab) look(page string) {
	b.t.Helper()
	for _, width := range []int64{1440, 390} {
		inTab(b, chromedp.EmulateViewport(width, 660))
		b.when("html", "e.scrollWidth <= innerWidth")
		if dir := os.Getenv("FORGEYARD_SCREENSHOTS"); dir != "" {
			b.inEachTheme(func(theme string) {
				file := filepath.Join(dir, fmt.Sprintf("public-%s-%d-%s.png", page, width, theme))
				require.NoError(b.t, os.WriteFile(file, inTab(b, chromedp.FullScreenshot(100)), 0o644))
			})
		}
	}
}

// inEachTheme calls do once for each theme, and ends with the light one.
func (b tab) inEachTheme(do func(theme string)) {
	b.t.Helper()
	for _, theme := range []string{"dark", "light"} {
		features := []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: theme}}
		_, err := chromedp.Call(b.ctx, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{Features: features})
		require.NoError(b.t, err)
		do(theme)
	}
}

// newNamedWithChat starts a fleet of one server with a public console. The channel gets the link of each chat message that contains text.
func newNamedWithChat(t *testing.T, text string) (named, chan string) {
	links := make(chan string, 16)
	chat := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body) // A read error is ignored, because a truncated body then simply contains no link.
		if link := regexp.MustCompile(text + `.*(https://[^"\\]+)`).FindSubmatch(body); link != nil {
			links <- string(link[1])
		}
	}))
	t.Cleanup(chat.Close)
	a := startAuthority(t)
	a.with(func() { a.options.Nodes, a.options.Hosts = 1, 1 })
	a.options.Console = fmt.Sprintf("(name: %q)", publicConsole)
	a.options.Receivers = []string{fmt.Sprintf(`Slack(name: "team", url: %q)`, chat.URL)}
	return newNamedWith(t, a), links
}

func TestBrowserUserCanEndMaintenanceFromAChatLink(t *testing.T) {
	m, links := newNamedWithChat(t, "database upgrade")
	m.setDomains(production, "shop.test")
	m.rollout("deploy", m.release("", "health: {http: /up, steady: 0s}"), "--wait")
	m.awaitReady(publicConsole, "shop.test")
	m.run("--endpoint", m.Nodes()[0].Socket(), "token", "create", "colleague", "--out", m.dir+"/colleague.token", "--permission",
		"cluster.read,env.read:shop,env.deploy:shop,release.read:shop,release.create:shop,secret.manage:env/shop")
	site := func() int {
		resp, err := (&http.Client{Transport: m.transport(m.Hosts()[0], true), Timeout: patience}).Get(m.url("shop.test", "/"))
		require.NoError(t, err)
		require.NoError(t, resp.Body.Close())
		return resp.StatusCode
	}
	b := newTab(m)

	t.Log("the chat's link asks for a sign-in, which leads back to the linked page")
	m.run("env", "maintenance", "on", production, "--reason", "database upgrade")
	m.await("the chat has a link", func() bool { return len(links) > 0 })
	link := <-links
	require.Equal(t, "https://"+publicConsole+consolePage, link)
	b.open(link)
	b.shows("main", "forgeyard console")
	b.look("signin")
	printed := newLaptop(m).does("FORGEYARD_ENDPOINTS=https://" + publicConsole + " FORGEYARD_TOKEN=$(cat colleague.token) forgeyard console")
	b.open(regexp.MustCompile(`https://\S+token=\S+`).FindString(printed))
	b.when("main", fmt.Sprintf("isSecureContext && location.href == %q", link))
	b.shows("#outages", "shop/production is in site maintenance")
	b.look("maintenance")

	t.Log("the colleague ends the maintenance on a phone")
	require.Equal(t, http.StatusServiceUnavailable, site())
	b.click(`form[action$="/end-maintenance"] button`)
	b.shows("form.card", "database upgrade")
	b.look("end-maintenance")
	b.click("button[name=confirmed]")
	b.shows("#title .badge", "live")
	require.Equal(t, http.StatusOK, site())

	t.Log("and sets a variable")
	b.open("https://" + publicConsole + variablesPage)
	b.click(`form[action$="/set-variable"] button`)
	b.when("form.card", `e.elements.name.value = "PRICE", e.elements.value.value = "$5\nor less"`)
	b.look("set-variable")
	b.click("button[name=confirmed]")
	b.shows("#rollout", "It has changed PRICE")
	b.click("#tab-variables")
	b.shows("#variable-PRICE .badge", "live")
	require.Contains(t, m.run("env", "var", "list", production), `"$5\nor less"`)
	b.look("variables")

	t.Log("a phone's first screen has the environments")
	b.open("https://" + publicConsole)
	b.when("#running li", "e.getBoundingClientRect().bottom < innerHeight")
	b.when("body", "!/voter|Quorum/.test(e.innerText)")
	b.shows("nav", "Agents") // The test's fleet has an agent, so the navigation lists agents.
	b.when("main", `!e.innerText.includes("Builds")`)
	b.look("home")
}
