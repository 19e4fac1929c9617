//go:build e2e

// This file tests a password-protected website with compression, using Chromium. It also covers the
// site's maintenance page, and a host whose keeper runs an older Forgeyard version.

package services

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/internal/rollouts"
)

// visitPrivateSite is a part of TestThreeHostsServeDomainsWithAutomaticHTTPS. The function browse returns the document that Chromium shows for a URL.
func (m named) visitPrivateSite(browse func(url string) string) {
	const blog, password = "blog/production", "open-sesame"
	t, dir := m.t, filepath.Join(m.t.TempDir(), "site")
	page := "<!-- " + strings.Repeat("filler ", 2000) + `--><body onload="
		const page = performance.getEntriesByType('navigation')[0];
		document.body.textContent = 'the draft came ' + (page.encodedBodySize < page.decodedBodySize / 10 ? 'compressed' : 'plain')">`
	require.NoError(t, os.MkdirAll(dir, 0o755))
	for name, text := range map[string]string{"service.yaml": "static: .\nproxy: {compress: true}\nhealth: {steady: 0s}", "index.html": page} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644))
	}
	m.run("secret", "set", "SITE_PASSWORD", "--env", blog, "--from-file", m.write("password", password+"\n"))
	m.run("env", "set", m.write("private.yaml", fmt.Sprintf(
		"name: %s\nhosts: %s\nrollout: {watch: 0s}\ndomains: [blog.test, draft.test]\naccess: {password_secret: SITE_PASSWORD}\n", blog, rollouts.Label)))
	status := m.run("env", "maintenance", "on", blog, "--page", m.write("soon.html", "<h1>Back at noon</h1>"), "--reason", "a new design")
	require.Regexp(t, `(?s)reason: a new design\n.*blog/production shows visitors the maintenance page\n$`, status)
	m.run("release", "create", "blog", "3", "--file", dir)
	m.run("env", "deploy", blog, "3", "--wait")
	m.awaitReady("draft.test")
	for _, h := range m.Hosts() {
		c := &http.Client{Transport: m.transport(h, true)}
		_, err := get(c, m.url("draft.test", "/"))
		require.ErrorContains(t, err, "401")
		_, err = get(c, m.url("draft.test", model.ReadyPath))
		require.NoError(t, err)
	}
	signedIn := m.url("team:"+password+"@draft.test", "/") // Chromium sends these credentials only after the server has asked for them
	require.Contains(t, browse(signedIn), "<h1>Back at noon</h1>")
	require.Contains(t, m.run("env", "maintenance", "off", blog), "only with the password in SITE_PASSWORD")
	require.Contains(t, browse(signedIn), "the draft came compressed")
	requests := m.run("env", "logs", blog, "--requests")
	require.Contains(t, requests, "401")
	require.NotContains(t, requests, password)
}
