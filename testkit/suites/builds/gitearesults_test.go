//go:build e2e

// This file tests deployment to staging and then production, with a real Gitea and real hosts.

package builds

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/source/model"
	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/pushes"
)

func TestFailedStagingRolloutShowsAsAFailedCommitStatusInGitea(t *testing.T) {
	t.Parallel()
	messages := make(chan string, 16)
	chat := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body) // The error is ignored, because a truncated body fails the comparison.
		messages <- string(body)
	}))
	defer chat.Close()
	m := newTeamWith(t, "1h", fleet.Options{Hosts: 2, Receivers: []string{fmt.Sprintf(`Slack(name: "team", url: %q)`, chat.URL)}})
	hears := func(text string) {
		m.await("a message", func() bool { return len(messages) > 0 })
		require.Contains(t, <-messages, text)
	}
	require.Contains(t, m.run("notify", "test"), "delivered")
	hears("can send notifications")

	repo := m.create("shop")
	m.run("repo", "add", "work", shop, "--release", "main=shop/staging", "--release", "main=shop/production")
	for i, name := range []string{"staging", "production"} {
		file := filepath.Join(t.TempDir(), "environment.yaml")
		require.NoError(t, os.WriteFile(file, fmt.Appendf(nil, "name: shop/%s\nhosts: [env=%[1]s]\nfollow: shop/%[1]s\nrollout: {watch: 1s}", name), 0o600))
		m.run("host", "label", m.fleet.Hosts()[i].Name, "env="+name)
		m.run("env", "set", file)
	}
	m.run("release", "channel", "set", "shop/production", "--after", "shop/staging", "--approvals", "1")
	const build = "jobs: {pack: {run: echo packed, outputs: [{name: app, path: service.yaml}]}}\n" +
		"release: [{project: shop, files: [pack/app], promote: staging}, {project: shop, files: [pack/app], promote: production}]"
	const worker = "run: [sleep, '600']\nhealth: {steady: 200ms}\ndrain: 1s\n"

	bad := repo.Commit(trunk, "", pushes.Files{buildFile: build, "service.yaml": worker + "before: exit 3"})
	repo.Git("push", "origin", "main")
	require.Contains(t, m.reaches("main", bad, model.Succeeded).CommitURL, m.gitea.URL+"/acme/shop/commit/"+bad)
	code, out := m.try("build", "show", shop+"#1", "--wait", "--live")
	t.Log(out)
	require.Equal(t, 1, code, out)
	require.Regexp(t, `(?s)shop/staging +reverted.*FY-SRC-030`, out)
	m.shows(bad, "forgeyard/env/shop/staging", "failure")
	hears("did not go live in the environment `shop/staging`")
	require.Contains(t, m.run("build", "logs", shop+"#1"), "packed")

	good := repo.Commit(trunk, bad, pushes.Files{"service.yaml": worker})
	repo.Git("push", "origin", "main")
	promotion := m.reaches("main", good, model.Succeeded).Releases[1].Promotion
	m.await("two messages", func() bool { return len(messages) == 2 })
	both := <-messages + <-messages
	require.Contains(t, both, "is fixed")
	require.Contains(t, both, "waits for approval")
	out = m.run("release", "show", promotion)
	t.Log(out)
	require.Regexp(t, `shop/staging +live`, out)
	m.run("release", "approve", promotion)
	require.Regexp(t, `shop/production +live`, m.run("build", "show", shop+"#2", "--live"))
	m.shows(good, "forgeyard/env/shop/production", "success")
	require.Empty(t, m.gitea.Status(shop, bad, "forgeyard/env/shop/production"))
	require.Empty(t, messages)
	t.Log(m.run("notify", "list"))
}
