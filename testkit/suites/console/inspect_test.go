//go:build e2e

// This file checks a page's accessibility and its layout on a phone, and takes screenshots.

package console

import (
	"os"
	"path/filepath"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// Widths of the window, in pixels.
const wide, narrow = 1280, 390

type look struct {
	name, theme string
	width       int64
}

// rulesOfLooks lists the axe-core rules whose result depends on the theme or the width. The other rules run only once per page.
const rulesOfLooks = `["color-contrast", "link-in-text-block", "scrollable-region-focusable", "link-name", "button-name"]`

// inspect checks the open page's accessibility with axe-core: in a narrow window with the dark theme, and in a wide one with
// the light theme. If FORGEYARD_SCREENSHOTS names a folder, it checks all four combinations and saves a screenshot of each.
func (b *browser) inspect(page string) {
	b.t.Helper()
	cache, err := os.UserCacheDir()
	require.NoError(b.t, err)
	axe, err := os.ReadFile(filepath.Join(cache, "forgeyard", "axe.min.js"))
	require.NoError(b.t, err, "make programs installs axe-core")
	run(b, chromedp.Evaluate[bool](string(axe)+";true"))
	looks, dir := []look{{"narrow", "dark", narrow}, {"wide", "light", wide}}, os.Getenv("FORGEYARD_SCREENSHOTS")
	if dir != "" {
		looks = []look{{"narrow", "light", narrow}, looks[0], {"wide", "dark", wide}, looks[1]}
	}
	for i, l := range looks {
		name := page + "-" + l.name + "-" + l.theme
		media := emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: l.theme}}}
		_, err := chromedp.Call(b.ctx, emulation.SetEmulatedMedia, media)
		require.NoError(b.t, err)
		run(b, chromedp.EmulateViewport(l.width, 760))
		assert.Equal(b.t, "true", b.eval("document.documentElement.scrollWidth <= innerWidth"), "%s is wider than the window", name)
		if dir != "" {
			require.NoError(b.t, os.WriteFile(filepath.Join(dir, name+".png"), run(b, chromedp.FullScreenshot(100)), 0o644))
		}
		only := rulesOfLooks
		if i == len(looks)-1 {
			only = "undefined"
		}
		// Run the accessibility check on only the first few log lines and job rows. They all look alike, and
		// checking the colour contrast of a thousand takes many seconds.
		assert.Empty(b.t, b.eval(`axe.run({exclude: ["#log div:nth-of-type(n+12):not(.failure, .picked)", ".jobs tr:nth-child(n+12)"]}, {resultTypes: ["violations"], runOnly: `+only+`})
			.then(r => r.violations.filter(v => /serious|critical/.test(v.impact)).map(v => v.id + " " + v.nodes[0].html))`), name)
	}
}

// picture takes screenshots of a page by calling inspect, if FORGEYARD_SCREENSHOTS is set. Use it
// instead of inspect when another test already checks the page's markup.
func (b *browser) picture(page string) {
	b.t.Helper()
	if os.Getenv("FORGEYARD_SCREENSHOTS") != "" {
		b.inspect(page)
	}
}

// noMarkup asserts that the page has escaped the HTML that the test injected, and contains no terminal escape sequence.
func (b *browser) noMarkup() {
	b.t.Helper()
	require.Equal(b.t, "0", b.eval(`document.querySelectorAll("main img, main script, main [onerror], main [style], main a[href^=javascript]").length`))
	require.NotContains(b.t, b.eval(`document.documentElement.textContent`), "\x1b")
}
