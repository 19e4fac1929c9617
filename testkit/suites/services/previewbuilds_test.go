//go:build e2e

// This file lets the pull requests of a real Gitea get previews of an application with Debian's Django.

package services

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/internal/giteatest"
	"github.com/forgeyard/forgeyard/testkit/internal/neighbours"
	"github.com/forgeyard/forgeyard/testkit/internal/pushes"
	"github.com/forgeyard/forgeyard/testkit/internal/runtimes"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

const djangoService = `image: image
port: 3000
before: [python, manage.py, migrate]
secrets: [DATABASE_URL]
health: {steady: 0s}
drain: 1s
`

// djangoCommit returns the files of a commit whose job builds the application with these migrations.
func djangoCommit(archive, version string, statements ...string) pushes.Files {
	build := strings.ReplaceAll(neighbours.BuildDjango(archive, version, statements...), "shop:ci", "shop:"+version) +
		"podman save -o image localhost/shop:" + version
	return pushes.Files{"build.sh": build, "service.yaml": djangoService, ".forgeyard.yaml": `
on: {push: {branches: [main]}, pull_request: {}}
jobs:
  build: {run: sh -e build.sh, outputs: [{name: image, path: image}, {name: service, path: service.yaml}]}
release: {project: web, files: [build/image, build/service], only: {branches: [main]}, promote: stable}`}
}

func TestPullRequestsOfGiteaGetPreviewsOfDjango(t *testing.T) {
	if _, err := os.Stat("/usr/lib/python3/dist-packages/dj_database_url.py"); err != nil {
		sample.Unavailable(t, "Debian's Django is missing; make nightlytools installs it")
	}
	runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
		const repository, owner = giteatest.Owner + "/web", giteatest.Owner
		gitea := giteatest.Start(t)
		m := newPreviewTeam(t, rt, gitea.Forge("1s"))
		archive := filepath.Join(m.dir, "django.tar")
		m.sh("bash -e " + m.write("pack.sh", neighbours.PackDjango()) + " >" + archive)
		m.run("env", "set", m.write("web.yaml", `name: web/production
hosts: env=production
domains: [web.localhost]
follow: web/stable
uses: {db: shop/production}
env: {ALLOWED_HOSTS: web.localhost}
rollout: {watch: 0s, backup_first: none}
previews: {domain: "{name}.web.localhost", env: {ALLOWED_HOSTS: "{domain}"}}`))
		m.sh("printf postgres://postgres:first@db:5432/postgres |\n" +
			"forgeyard secret set DATABASE_URL --env web/production")
		visit := func(name, path string) string {
			return m.sh(fmt.Sprintf("curl -ksS -u x:visitors --connect-to ::%s:%d https://%s%s",
				m.Hosts()[0].Address, m.securePort, name+"web.localhost", path))
		}

		gitea.Call(owner, http.MethodPost, "/user/repos", giteatest.Object{"name": "web", "default_branch": "main"},
			nil)
		repo := pushes.NewRepo(t, filepath.Join(t.TempDir(), "web"))
		repo.Git("remote", "add", "origin", gitea.PushURL(owner, repository))
		first := repo.Commit("refs/heads/main", "", djangoCommit(archive, "main"))
		repo.Git("push", "origin", "main")
		require.Regexp(t, `previews +web`,
			m.run("repo", "add", "work", repository, "--release", "main=web/stable", "--previews", "web"))
		shows := func(commit, context, want string) {
			t.Helper()
			var state string
			for began := time.Now(); time.Since(began) < 3*patience; <-time.After(500 * time.Millisecond) {
				if state = gitea.Status(repository, commit, context); state != "" && state != "pending" {
					break
				}
			}
			if state != want {
				require.Fail(t, context+" is "+state, m.sh(`for b in $(forgeyard build list -o name | head -n 2); do
					forgeyard build show $b; forgeyard run logs $(forgeyard build show $b | awk '$1 == "run" {print $2}'); done || :`))
			}
		}
		shows(first, "forgeyard/env/web/production", "success")
		visit("", "/cgi-bin/order?real")
		live := m.run("env", "history", "web/production", "-o", "name")

		push := func(branch, parent, version string, statements ...string) string {
			commit := repo.Commit("refs/heads/"+branch, parent, djangoCommit(archive, version, statements...))
			repo.Git("push", "origin", branch)
			return commit
		}
		var heads []string
		for _, kind := range []string{"integer", "boolean"} {
			heads = append(heads, push(kind, first, kind, "ALTER TABLE shop_purchase ADD paid "+kind))
			gitea.Call(owner, http.MethodPost, "/repos/"+repository+"/pulls",
				giteatest.Object{"title": kind, "head": kind, "base": "main"}, nil)
		}
		for _, commit := range heads {
			shows(commit, "forgeyard/preview", "success")
		}
		visit("pr-1.", "/cgi-bin/order?trial")
		require.Equal(t, "integer\nboolean\n", visit("pr-1.", "/up")+visit("pr-2.", "/up"))
		require.Equal(t, "trial\n", visit("pr-1.", "/cgi-bin/orders")+visit("pr-2.", "/cgi-bin/orders"))
		require.Contains(t, m.sh("forgeyard build show $(forgeyard build list "+repository+" --ref pull/1 -o name)"),
			"to the preview https://pr-1.web.localhost")

		t.Log("a push updates one, and a migration that fails leaves the other as it was")
		updated, broken := push("integer", heads[0], "later", "SELECT paid + 1 FROM shop_purchase"),
			push("boolean", heads[1], "broken", "SELECT paid + 1 FROM shop_purchase")
		shows(updated, "forgeyard/preview", "success")
		shows(broken, "forgeyard/preview", "failure")
		shows(broken, "forgeyard/pull_request", "success")
		require.Equal(t, "later\ntrial\nboolean\n",
			visit("pr-1.", "/up")+visit("pr-1.", "/cgi-bin/orders")+visit("pr-2.", "/up"))

		gitea.Call(owner, http.MethodPatch, "/repos/"+repository+"/pulls/1", giteatest.Object{"state": "closed"}, nil)
		m.await("the preview is erased", func() bool {
			return !strings.Contains(m.run("env", "list")+m.filesOfPreviews("trial"), "pr-1")
		})
		require.Contains(t, m.run("env", "list"), "https://pr-2.web.localhost")
		require.Equal(t, "main\nreal\n", visit("", "/up")+visit("", "/cgi-bin/orders"))
		require.Equal(t, live, m.run("env", "history", "web/production", "-o", "name"))
	}, runtimes.Podman)
}
