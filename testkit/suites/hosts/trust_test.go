// This file tests two security boundaries: between branch builds and releases, and between
// environments. It uses hosts installed through `forgeyard init`.

//go:build hosts

package hosts

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/internal/neighbours"
)

// labPodman is a script that sets up Podman for root, and packs the files for a small test image.
const labPodman = neighbours.Podman + packTree

// rootlessPodman is a script that sets up Podman for an agent's user. It selects the vfs driver,
// because the user's folders are on overlayfs and cannot hold another overlay.
const rootlessPodman = `printf '[storage]\ndriver = "vfs"\nrunroot = "/run/containers/storage"\ngraphroot = "/var/lib/containers/storage"\n' \
	>/etc/containers/storage.conf
` + labPodman

// packTree writes the files of a small image to /srv/tree.tar.
const packTree = `mkdir -p /tmp/tree/bin; cp /bin/busybox /tmp/tree/bin; cp --parents -L $(ldd /bin/busybox | grep -o '/[^ ]*') /tmp/tree
for name in sh cat httpd id ps sleep tr; do ln -sf busybox /tmp/tree/bin/$name; done
tar -C /tmp/tree -cf /srv/tree.tar .; chmod 644 /srv/tree.tar`

// protectedBuild is a build file with one job for main and one for a feature branch. The job for main
// keeps running until the other job has tried to find its process.
const protectedBuild = `jobs:
  package:
    only: {branches: [main]}
    cache: [deps]
    outputs: [{name: app, path: app}]
    run: |
      id -un | tee app deps/builder
      sh -c 'until [ -e /tmp/looked ]; do sleep .2; done' argument-of-main
  look:
    only: {branches: [feature]}
    run: |
      echo "look runs as $(id -un)"
      ps -e -ww -o user:20=,args=
      for path in /var/lib/forgeyard-trusted /etc/forgeyard-trusted /opt/forgeyard /usr/local/bin; do
        if touch $path/changed 2>/dev/null; then echo "CHANGED $path"; fi
      done
      if ls /var/lib/forgeyard-trusted/* 2>/dev/null; then echo "LISTED"; fi
      touch /tmp/looked
release:
  - {project: shop, files: [package/app], only: {branches: [main]}}`

// privateService is a test service that copies its secret to three places: its command line, its data folder and another writable folder.
const privateService = `run:
  - /bin/sh
  - -c
  - d=$FORGEYARD_DATA; echo "$PASSWORD" >$d/copy; echo "$PASSWORD" >%s/session; echo >$d/up; exec httpd -f -p $PORT -h $d -r "$PASSWORD"
health: {http: /up, steady: 1s}
drain: 1s
secrets: [PASSWORD]
%s`

// search is a shell script that looks for leaked secrets. It prints every command line, environment variable and service file that it can read.
const search = `cat /proc/[0-9]*/cmdline /proc/[0-9]*/environ 2>/dev/null | tr '\0' '\n'
busybox find /var/lib/forgeyard-host/environments/*/* /var/lib/forgeyard-host/environments/$1/production/* "$FORGEYARD_DATA" -type f -size -64k 2>/dev/null |
	while read -r f; do cat "$f" 2>/dev/null; done
for f in $2; do cat "$f" 2>/dev/null; done; true`

func TestTrustBoundariesOnSharedMachines(t *testing.T) {
	// Install the same packages as the backup test, so that both tests can use the same cached Debian root file system.
	l := newLab(t, podmanPackages, "restic")
	l.boot(11, agent, web)
	l.root(agent, rootlessPodman)
	l.root(web, labPodman+"\nln -s busybox /bin/httpd")
	l.installWithForge()
	t.Run("a branch cannot reach the trusted agent", func(t *testing.T) { l.in(t).branchBesideRelease() })
	t.Run("rootless Podman works under the agents' units", func(t *testing.T) { l.in(t).rootlessJobs() })
	t.Run("staging cannot read production", func(t *testing.T) {
		l := l.in(t)
		l.run("forgeyard host label 10.0.0.31 env=both; mkdir -p plain/sessions; touch plain/sessions/.keep")
		l.stagingBesideProduction("plain", fmt.Sprintf(privateService, "sessions", "writable: [sessions]"))
	})
	t.Run("nor with an image", func(t *testing.T) {
		l := l.in(t)
		l.root(web, `podman import -q -c 'ENV PATH=/bin' /srv/tree.tar localhost/box; podman save -q -o /srv/share/image localhost/box; podman rmi localhost/box
chmod 644 /srv/share/image`)
		l.run("forgeyard host label 10.0.0.31 env=both; mkdir boxed; cp /srv/share/image boxed/image")
		l.stagingBesideProduction("boxed", fmt.Sprintf(privateService, "$d", "image: image"))
	})
}

// in returns a copy of l that reports to the subtest t.
func (l *lab) in(t *testing.T) *lab { return &lab{t: t, dir: l.dir, env: l.env, shell: l.shell} }

func (l *lab) branchBesideRelease() {
	l.run(forge + `forge user/repos '{"name": "shop", "auto_init": true, "default_branch": "main"}'
forgeyard repo add work acme/shop --release main=shop
cat >build.yaml <<'E'
` + protectedBuild + "\nE")
	l.await("forgeyard repo show acme/shop -o json | grep -q polled_at")
	l.run(forge + `forge repos/acme/shop/contents/.forgeyard.yaml "{\"content\": \"$(base64 -w0 build.yaml)\"}"`)
	l.root(agent, `for _ in $(seq 300); do pgrep -u forgeyard-trusted -f 'argument-of-mai[n]$' && exit; sleep .2; done; exit 1`)
	l.run(forge + `forge repos/acme/shop/contents/feature '{"content": "eAo=", "new_branch": "feature"}'`)
	l.await("forgeyard release list shop | grep -q main")
	const logs = `for run in $(forgeyard run list -o name); do forgeyard run logs $run; done`
	l.await(logs + " | grep -q 'look runs as forgeyard-agent'")
	out := l.run(logs)
	require.Regexp(l.t, `forgeyard-agent +ps -e`, out, "the job sees its own processes")
	require.NotRegexp(l.t, `(?m)argument-of-main|^forgeyard-trusted +\S|^CHANGED|^LISTED`, out)
	require.Equal(l.t, "forgeyard-trusted\n", l.root(agent, "cat /var/lib/forgeyard-trusted/cache/*/builder"))
}

func (l *lab) rootlessJobs() {
	l.run(`sed -i 's/all: \[--slots, "2"/&, --container-runtime, podman/' fleet/fleet.yaml; forgeyard fleet apply`)
	out := l.run(`cat >boxed.yaml <<'E'
jobs:
  import: {run: "export HOME=/var/lib/forgeyard-agent XDG_RUNTIME_DIR=/run/user/$(id -u); podman import -q -c 'ENV PATH=/bin' /srv/tree.tar localhost/box"}
  boxed: {needs: [import], image: localhost/box, run: 'echo "in a container as process $$"'}
  bus: {run: "XDG_RUNTIME_DIR=/run/user/$(id -u) systemd-run --user --pipe --quiet ps -e -ww -o user:20=,args="}
E
mkdir empty; cd empty; status=0; forgeyard run submit ../boxed.yaml --wait || status=$?
forgeyard run logs $(forgeyard run list -o name | head -1); exit $status`)
	require.Regexp(l.t, `in a container as process \d\d?\b`, out)
	require.Regexp(l.t, `forgeyard-agent +\S*ps -e`, out)
	require.NotContains(l.t, out, "forgeyard-trusted")
}

// stagingBesideProduction deploys a project as both staging and production on the same host. It then
// checks that staging cannot find production's secrets.
func (l *lab) stagingBesideProduction(project, service string) {
	l.run(fmt.Sprintf(`p=%s; cat >$p/service.yaml <<'E'
%s
E
forgeyard release create $p 1 --file $p; port=%d
for e in production staging; do
	echo "value-of-$p-$e" | forgeyard secret set PASSWORD --env $p/$e
	printf 'name: %%s\nhosts: [env=both]\nlisten: ":%%s"\nrollout: {watch: 0s}\n' $p/$e $((port += 1)) >env.yaml; forgeyard env set env.yaml
	forgeyard env deploy $p/$e 1 --wait
done`, project, service, 8000+100*int(project[0]-'a')))
	value := "value-of-" + project + "-production"
	require.Contains(l.t, l.root(web, "ps -e -ww -o args="), "-r "+value)
	// Let a command in the staging environment try production's files by their exact paths. A file can be
	// readable even if its folder cannot be listed.
	files := l.root(web, "grep -rlaF "+value+" /var/lib/forgeyard-host | xargs")
	require.Contains(l.t, files, "/session")
	const exec = "cat >search <<'E'\n%s\nE\nforgeyard env exec %s/staging -- /bin/sh -c \"$(cat search)\" - %[2]s '%s' | grep -a value-of-"
	out := l.run(fmt.Sprintf(exec, search, project, files))
	require.Contains(l.t, out, "value-of-"+project+"-staging", "the search finds what staging may read")
	require.NotContains(l.t, out, value)
}
