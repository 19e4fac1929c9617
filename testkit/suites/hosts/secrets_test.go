// This file tests stored secrets on real hosts. It covers one machine that builds both the branch main
// and pull requests, and a service that starts at boot while the daemons are unavailable.

//go:build hosts

package hosts

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/programs"
)

const giteaSettings = `RUN_USER = root
WORK_PATH = %[1]s
I_AM_BEING_UNSAFE_RUNNING_AS_ROOT = true
[server]
HTTP_ADDR = 10.0.0.1
HTTP_PORT = 3000
ROOT_URL = http://10.0.0.1:3000/
DISABLE_SSH = true
OFFLINE_MODE = true
[database]
DB_TYPE = sqlite3
PATH = %[1]s/gitea.db
[security]
INSTALL_LOCK = true
[cron]
ENABLED = false
[cron.update_checker]
ENABLED = false
`

// forge calls Gitea's API as its only user.
const forge = `forge() { curl -sSf -u acme:not-a-secret-1 -H 'Content-Type: application/json' "http://10.0.0.1:3000/api/v1/$1" -d "$2"; }
`

// startGitea starts a forge beside the database, in the lab's network.
func (l *lab) startGitea() {
	dir := filepath.Join(l.dir, "gitea")
	require.NoError(l.t, os.Mkdir(dir, 0o700))
	require.NoError(l.t, os.WriteFile(filepath.Join(dir, "app.ini"), fmt.Appendf(nil, giteaSettings, dir), 0o600))
	gitea := func(args ...string) []string {
		return append([]string{"hub", "env", "HOME=" + dir, "USER=root", programs.Find(l.t, "gitea"), "--config", filepath.Join(dir, "app.ini"), "--work-path", dir}, args...)
	}
	l.must(l.script(gitea("migrate")...))
	l.must(l.script(gitea("admin", "user", "create", "--admin", "--username", "acme", "--password", "not-a-secret-1", "--email", "acme@example.org")...))
	web := exec.Command("bash", append([]string{"lab.sh"}, gitea("web")...)...)
	web.Env, web.SysProcAttr = l.env, &syscall.SysProcAttr{Setpgid: true}
	require.NoError(l.t, web.Start())
	l.t.Cleanup(func() {
		_ = syscall.Kill(-web.Process.Pid, syscall.SIGKILL) // Kill the whole process group, which includes the git processes that Gitea has started.
		_ = web.Wait()
	})
	l.await("curl -sf http://10.0.0.1:3000/api/v1/version")
}

// installWithForge installs a daemon, an agent and a deploy host with the defaults of init, and gives them a forge.
func (l *lab) installWithForge() {
	l.startGitea()
	l.run(forge + `forgeyard init --host 10.0.0.11 --agent 10.0.0.21 --deploy-host 10.0.0.31 --cas file:///mnt/shared/forgeyard \
    --postgres postgres://admin:PASSWORD@db.example.org/postgres
forge users/acme/tokens '{"name": "ci", "scopes": ["all"]}' | sed 's/.*"sha1":"\([^"]*\)".*/\1/' >fleet/files/daemon/gitea.token
sed -i 's|^    log:|    source: (forges: [Gitea(name: "work", url: "http://10.0.0.1:3000", token: File("/etc/forgeyard/gitea.token"), poll: "1s")]),\n&|' fleet/settings.ron
forgeyard fleet apply`)
}

func TestSecretsAreSetOnce(t *testing.T) {
	l := newLab(t)
	l.boot(11, agent, web)
	l.installWithForge()

	t.Log("one machine builds main with the secret, and a pull request without it")
	l.run(forge + `echo canary-of-the-build | forgeyard secret set NPM_TOKEN --repo acme/shop
forge user/repos '{"name": "shop", "auto_init": true, "default_branch": "main"}'
forgeyard repo add work acme/shop
cat >build.yaml <<'E'
on: {push: {branches: [main]}, pull_request: {}}
jobs:
  publish:
    secrets: [NPM_TOKEN]
    run: |
      echo "$FORGEYARD_EVENT as $(id -un) has <${NPM_TOKEN:-}>"
      if cat /etc/forgeyard-trusted/agent.key >/dev/null; then echo "key: read"; else echo "key: refused"; fi
E`)
	l.await("forgeyard repo show acme/shop -o json | grep -q polled_at")
	l.run(forge + `forge repos/acme/shop/contents/.forgeyard.yaml "{\"content\": \"$(base64 -w0 build.yaml)\"}"
forge repos/acme/shop/contents/feature '{"content": "eAo=", "new_branch": "feature"}'
forge repos/acme/shop/pulls '{"title": "A feature", "head": "feature", "base": "main"}'`)
	const logs = `for run in $(forgeyard run list -o name); do forgeyard run logs $run; done`
	l.await(`[ "$(` + logs + ` | grep -c '^key: ')" = 2 ]`)
	out := l.run(logs)
	require.Regexp(t, `push as forgeyard-trusted has <\*\*\*>\n.*key: read`, out)
	require.Regexp(t, `(?s)pull_request as forgeyard-agent has <>.*key: refused`, out)
	require.Empty(t, l.root(agent, "grep -rlaF canary /var/lib/forgeyard-* /var/log || true"))

	t.Log("the key is rotated, and a service gets a secret that only root can read")
	l.run(`echo canary-of-the-service | forgeyard secret set DATABASE_URL --env shop/production; forgeyard fleet renew --secrets
printf '#!/bin/sh\necho "$DATABASE_URL" | tr a-z A-Z >$HOME/up; exec busybox httpd -f -p 127.0.0.1:$PORT -h $HOME\n' >shop; chmod +x shop
printf 'run: [./shop]\nhealth: {http: /up}\nsecrets: [DATABASE_URL]\n' >service.yaml
printf 'name: shop/production\nhosts: [env=production]\nlisten: ":8080"\n' >production.yaml
forgeyard host label 10.0.0.31 env=production; forgeyard env set production.yaml
forgeyard release create shop 1.0.0 --file shop --file service.yaml; forgeyard env deploy shop/production 1.0.0 --wait`)
	require.Equal(t, "root 700\n", l.root(web, "stat -c '%U %a' /var/lib/forgeyard-host/environments/shop/production/secrets"))
	require.Empty(t, l.root(11, "grep -rlaF canary /var/lib/forgeyard /var/log /mnt/shared || true"))

	t.Log("without the fleet, the host boots with the value that it ran with")
	l.run("echo a-newer-value | forgeyard secret set DATABASE_URL --env shop/production")
	l.root(web, "rm /var/lib/forgeyard-host/environments/shop/production/data/up; sync")
	l.powerOff(11)
	l.powerOff(web)
	l.boot(web)
	l.await("curl -sf 10.0.0.31:8080/up | grep -x CANARY-OF-THE-SERVICE")
}
