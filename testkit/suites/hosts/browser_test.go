// This file opens a lab's console in Chromium, which runs outside of the lab.

//go:build hosts

package hosts

import (
	"context"
	"fmt"
	"net"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"
)

// bridge returns a local address that leads to a port in the lab, as the operator's shell reaches it.
func (l *lab) bridge(host, port string) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(l.t, err)
	l.t.Cleanup(func() { _ = listener.Close() })
	script, err := filepath.Abs("lab.sh")
	require.NoError(l.t, err)
	relay := fmt.Sprintf("exec 3<>/dev/tcp/%s/%s; cat <&3 & cat >&3; kill $!", host, port)
	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			go func() {
				defer conn.Close()
				cmd := exec.Command("bash", script, "on", fmt.Sprint(l.shell), "bash", "-c", relay)
				cmd.Env, cmd.Stdin, cmd.Stdout = l.env, conn, conn
				_ = cmd.Run() // It ends with the connection.
			}()
		}
	}()
	return listener.Addr().String()
}

// browse signs in as the operator, and returns the text of a page with its folded parts. The page must fit a laptop and
// a phone. If FORGEYARD_SCREENSHOTS names a folder, it gets a screenshot of each.
func (l *lab) browse(name, path string) string {
	link, err := url.Parse(regexp.MustCompile(`https://\S+`).FindString(l.run("forgeyard console")))
	require.NoError(l.t, err)
	rules := fmt.Sprintf("MAP %s %s, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
		link.Host, l.bridge(link.Hostname(), link.Port()))
	ctx, cancel := context.WithTimeout(l.t.Context(), 3*time.Minute)
	defer cancel()
	ctx, exit := chromedp.NewExecAllocator(ctx, append(chromedp.DefaultExecAllocatorOptions[:],
		chromedp.NoSandbox, chromedp.DisableGPU, chromedp.IgnoreCertErrors, chromedp.WSURLReadTimeout(time.Minute),
		chromedp.Flag("no-proxy-server", true), chromedp.Flag("host-resolver-rules", rules))...)
	defer exit()
	ctx, closeTab := chromedp.NewContext(ctx)
	defer closeTab()
	require.NoError(l.t, chromedp.Do(ctx, chromedp.Navigate(link.String()), chromedp.WaitReady(chromedp.CSS("#who")),
		chromedp.Navigate("https://"+link.Host+"/console/"+path)))
	text, err := chromedp.Run(ctx, chromedp.Evaluate[string](
		`document.querySelectorAll("details").forEach(d => d.open = true); document.querySelector("main").innerText`))
	require.NoError(l.t, err)
	for _, width := range []int64{1440, 390} {
		require.NoError(l.t, chromedp.Do(ctx, chromedp.EmulateViewport(width, 660)))
		fits, err := chromedp.Run(ctx, chromedp.Evaluate[bool]("document.documentElement.scrollWidth <= innerWidth"))
		require.True(l.t, err == nil && fits, "%d pixels: %v", width, err)
		if dir := os.Getenv("FORGEYARD_SCREENSHOTS"); dir != "" {
			picture, err := chromedp.Run(ctx, chromedp.FullScreenshot(100))
			require.NoError(l.t, err)
			require.NoError(l.t, os.WriteFile(filepath.Join(dir, fmt.Sprintf("lab-%s-%d.png", name, width)), picture,
				0o644))
		}
	}
	return text
}
