//go:build e2e

// This file sets up a fleet, its command line, and a browser.

package console

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/product"
)

const (
	patience = time.Minute
	poll     = 20 * time.Millisecond
)

type site struct {
	*fleet.Fleet
	t   testing.TB
	exe string
}

func start(t testing.TB, o fleet.Options) *site {
	o.Binary = product.Binary(t)
	var err error
	o.Dir, err = os.MkdirTemp("", "fyc") // Use a short name, because the paths of Unix sockets below it have a length limit.
	require.NoError(t, err)
	o.Agents, o.Downloads, o.Modules = 1, true, true
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	f, err := fleet.Start(ctx, o)
	require.NoError(t, err)
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		defer cancel()
		require.NoError(t, f.Stop(ctx))
		require.NoError(t, os.RemoveAll(o.Dir))
	})
	return &site{Fleet: f, t: t, exe: o.Binary}
}

// cli runs a command that must succeed, and returns its standard output.
func (s *site) cli(endpoint string, args ...string) string {
	s.t.Helper()
	var stderr strings.Builder
	cmd := exec.Command(s.exe, append([]string{"--endpoint", endpoint, "--timeout", "30s"}, args...)...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	require.NoError(s.t, err, "%v: %s%s", args, out, &stderr)
	return strings.TrimSpace(string(out))
}

func (s *site) file(name string, content []byte) string {
	path := filepath.Join(s.t.TempDir(), name)
	require.NoError(s.t, os.WriteFile(path, content, 0o600))
	return path
}

type browser struct {
	t   testing.TB
	ctx context.Context
}

// newBrowser starts Chromium. It resolves no name, so it reaches nothing but the loopback addresses that it is given.
func newBrowser(t testing.TB) *browser {
	options := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.WindowSize(1280, 760), chromedp.WSURLReadTimeout(patience),
		chromedp.DisableGPU, chromedp.Flag("disable-component-update", true), chromedp.Flag("disable-quic", true), chromedp.Flag("no-proxy-server", true),
		chromedp.Flag("host-resolver-rules", "MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"))
	if os.Geteuid() == 0 {
		options = append(options, chromedp.NoSandbox)
	}
	ctx, stopBrowser := chromedp.NewExecAllocator(context.Background(), options...)
	ctx, closeTab := chromedp.NewContext(ctx)
	t.Cleanup(func() { closeTab(); stopBrowser() })
	require.NoError(t, chromedp.Do(ctx), "make test installs Chromium")
	return &browser{t, ctx}
}

func run[T any](b *browser, action chromedp.Action[T]) T {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.ctx, patience)
	defer cancel()
	result, err := chromedp.Run(ctx, action)
	require.NoError(b.t, err)
	return result
}

func (b *browser) open(url string) { b.t.Helper(); run(b, chromedp.Navigate(url)) }

func (b *browser) eval(script string) string {
	b.t.Helper()
	return run(b, chromedp.Evaluate[string]("Promise.resolve("+script+").then(String)", chromedp.EvalAwaitPromise))
}

// peek returns the markup of an element of another page, which is cheaper than opening that page.
func (b *browser) peek(url, selector string) string {
	b.t.Helper()
	return b.eval(fmt.Sprintf(`fetch(%q).then(r => r.text()).then(text => new DOMParser().parseFromString(text, "text/html").querySelector(%q).innerHTML)`, url, selector))
}

// await waits until the visible text of an element contains want. The page may be loading meanwhile.
func (b *browser) await(selector, want string) {
	b.t.Helper()
	var text string
	script := fmt.Sprintf(`(e => e?.checkVisibility() ? e.innerText : "")(document.querySelector(%q))`, selector)
	for deadline := time.Now().Add(patience); !strings.Contains(text, want); <-time.After(poll) {
		require.True(b.t, time.Now().Before(deadline), "%s shows no %q, but: %s", selector, want, text)
		// The error is ignored, because the script fails while the browser is navigating.
		text, _ = chromedp.Run(b.ctx, chromedp.Evaluate[string](script))
	}
}

func (b *browser) click(selector string) {
	b.t.Helper()
	// Find and click in one script, because the page may be loading, or be replaced by a refresh in between.
	script := fmt.Sprintf(`(e => (e?.click(), Boolean(e)))(document.readyState == "complete" ? document.querySelector(%q) : null)`, selector)
	for deadline := time.Now().Add(patience); ; <-time.After(poll) {
		// The error is ignored, because the script fails while the browser is navigating.
		if clicked, _ := chromedp.Run(b.ctx, chromedp.Evaluate[bool](script)); clicked {
			return
		}
		require.True(b.t, time.Now().Before(deadline), "nothing to click at %s", selector)
	}
}

// until waits for an expression to be true. The page may be loading meanwhile.
func (b *browser) until(expression string) {
	b.t.Helper()
	for deadline := time.Now().Add(patience); ; <-time.After(poll) {
		// The error is ignored, because the script fails while the browser is navigating.
		if holds, _ := chromedp.Run(b.ctx, chromedp.Evaluate[bool]("Boolean("+expression+")")); holds {
			return
		}
		require.True(b.t, time.Now().Before(deadline), "never true: %s", expression)
	}
}
