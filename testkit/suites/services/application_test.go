//go:build e2e

// This file runs the example of an image in docs/builds.md on three hosts with Podman, and then tests faults of the
// application's containers.

package services

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/pushes"
	"github.com/forgeyard/forgeyard/testkit/scenario"
)

const password = "postgres://shop:only-for-the-service@db/shop"

// withGunicorn adds Debian's gunicorn and its Python to the base image.
const withGunicorn = `python=$(realpath /usr/bin/python3); library=/usr/lib/${python##*/}; packages=/usr/lib/python3/dist-packages
	cp -L --parents /usr/bin/python3 /usr/bin/gunicorn $(ldd "$python" "$library"/lib-dynload/_ssl* "$library"/lib-dynload/_ctypes.* | grep -o '/lib[^ ]*\.so[^ :]* ') .
	cp -a --parents "$library" "$packages"/gunicorn* "$packages/pkg_resources" .; rm -rf ".$library"/config-* ".$library/test"; chmod -R a+rX .; mkdir -m 1777 tmp`

// wsgiShop is a small WSGI application that stands in for the example in the manual. It runs as a non-root user.
var wsgiShop = pushes.Files{
	"Dockerfile": "FROM " + baseImage + "\nCOPY --chmod=755 manage.py index.html /app/\nCOPY wsgi.py /app/shop/\nWORKDIR /app\nUSER 1234\n" +
		"CMD gunicorn shop.wsgi --bind 0.0.0.0:$PORT\n",
	"wsgi.py": `def application(environ, start_response):
    start_response("200 OK", [])
    return [environ["wsgi.url_scheme"].encode() if environ["PATH_INFO"] == "/scheme" else open("index.html", "rb").read()]
`,
	"manage.py": `#!/bin/sh -e
case $1 in
migrate) echo "$FORGEYARD_VERSION" >>"$FORGEYARD_DATA/migrations" ;;
work) grep -v broken index.html; sleep 1000 ;;
*) echo "$1 with $DATABASE_URL" ;;
esac
`,
}

var guideBlock = regexp.MustCompile("(?s)```(yaml|sh)\n(?:# (\\S+)\n)?(.*?)```")

// guide returns the example files of a manual page by name, and the page's command lines.
func guide(t testing.TB, name string) (files map[string]string, lines []string) {
	page, err := os.ReadFile("../../../docs/" + name)
	require.NoError(t, err)
	return guideBlocks(string(page))
}

// imageGuide is like guide for the example of an image in docs/builds.md.
func imageGuide(t testing.TB) (files map[string]string, lines []string) {
	page, err := os.ReadFile("../../../docs/builds.md")
	require.NoError(t, err)
	_, example, found := strings.Cut(string(page), "\n## An image from git push to HTTPS\n")
	require.True(t, found)
	example, _, _ = strings.Cut(example, "\n## ")
	return guideBlocks(example)
}

func guideBlocks(text string) (files map[string]string, lines []string) {
	files = map[string]string{}
	for _, block := range guideBlock.FindAllStringSubmatch(text, -1) {
		if block[1] == "yaml" {
			files[block[2]] = block[3]
		} else {
			lines = append(lines, strings.Split(strings.TrimSpace(block[3]), "\n")...)
		}
	}
	return files, lines
}

// shell returns a command that runs a shell line in the team's folder, with the real forgeyard on the PATH.
func (m *team) shell(line string) *exec.Cmd {
	var endpoints []string
	for _, n := range m.Nodes() {
		endpoints = append(endpoints, n.Endpoint())
	}
	cmd := exec.CommandContext(m.t.Context(), "sh", "-ec", strings.ReplaceAll(line, "forgeyard ", scenario.Binary(m.t)+" "))
	cmd.Dir, cmd.Env = m.dir, append(os.Environ(), "FORGEYARD_ENDPOINTS="+strings.Join(endpoints, ","))
	return cmd
}

func (m *team) sh(line string) string {
	m.t.Helper()
	out, err := m.shell(line).CombinedOutput()
	require.NoError(m.t, err, "%s\n%s", line, out)
	return string(out)
}

// browse sends requests to every host until the returned function is called. No request may fail.
func (m *team) browse() (stop func()) {
	ctx, cancel := context.WithCancel(m.t.Context())
	var asking sync.WaitGroup
	failures := make([]error, len(m.addresses))
	for i, address := range m.addresses {
		asking.Go(func() {
			for c := (&http.Client{Transport: &http.Transport{DisableKeepAlives: true}}); ctx.Err() == nil && failures[i] == nil; <-time.After(100 * time.Millisecond) {
				_, failures[i] = get(c, "http://"+address)
			}
		})
	}
	return func() { cancel(); asking.Wait(); require.NoError(m.t, errors.Join(failures...)) }
}

func unusedPort(t testing.TB) uint16 {
	l, err := net.Listen("tcp", "127.0.0.11:0")
	require.NoError(t, err)
	require.NoError(t, l.Close())
	return uint16(l.Addr().(*net.TCPAddr).Port)
}

func TestApplicationGuideWorksAsWritten(t *testing.T) {
	registry := startRegistry(t)
	builder, hosts := newPodman(t, registry).importBase(t, withGunicorn), newPodman(t, registry).forHosts(t)
	m := newTeam(t, fleet.Options{Git: true, Secrets: true, HTTPPort: unusedPort(t), HTTPSPort: unusedPort(t)}, "")
	files, lines := imageGuide(t)
	_, port, _ := net.SplitHostPort(m.addresses[0])
	m.write("production.yaml", strings.Replace(files["production.yaml"], "example.org", "localhost", 1)+"rollout: {watch: 1s}\nlisten: "+port)
	m.write("database-url.txt", password)
	repo, head := pushes.NewRepo(t, filepath.Join(m.GitDir(), "shop.git")), ""
	push := func(page string) {
		tree := pushes.Files{"index.html": page, "service.yaml": strings.Replace(files["service.yaml"], "count: 2", "count: 1", 1), ".forgeyard.yaml": files[".forgeyard.yaml"] + "env:\n"}
		for name, text := range wsgiShop {
			tree[name] = text
		}
		for _, variable := range builder {
			tree[".forgeyard.yaml"] += "  " + strings.Replace(variable, "=", ": ", 1) + "\n"
		}
		head = repo.Commit("refs/heads/main", head, tree)
	}
	var shown string
	for _, line := range lines {
		switch {
		case strings.HasPrefix(line, "curl "): // Trust the fleet's own CA, which signs the certificates of .localhost domains.
			curl := fmt.Sprintf("forgeyard domain authority >ca.crt; curl -sS --retry 20 --retry-all-errors --retry-delay 1 --noproxy '*' --cacert ca.crt --connect-to ::%s:%d https://shop.localhost", m.Hosts()[2].Address, m.Hosts()[2].HTTPSPort())
			require.True(t, strings.HasSuffix(m.sh(curl), "one"))
			require.True(t, strings.HasSuffix(m.sh(curl+"/scheme"), "https"), "gunicorn must believe X-Forwarded-Proto")
		case line == "git push":
			push("one")
			m.await("the build exists", func() bool { return m.holds(`SELECT count(*) > 0 FROM forge.builds`) })
		default:
			shown += m.sh(line)
		}
	}
	m.requireServed("one")
	require.Regexp(t, `(?s)host-1 +healthy .*web 1/1, worker 1/1.*invoices with \*\*\*\n.*showmigrations with `+password, shown)
	require.NotContains(t, hosts.run(t, "podman inspect $(podman ps --quiet); cat /proc/[0-9]*/cmdline 2>/dev/null || true"), password)
	require.Regexp(t, `^(127\.0\.0\.1:\d+->\d+/tcp\s*){3}$`, hosts.run(t, "podman ps --format '{{.Ports}}'"))

	t.Log("the leader dies during the next rollout")
	stop := m.browse()
	push("two")
	m.await("the migration has run", func() bool { return m.holds(`SELECT count(*) = 2 FROM forge.rollouts WHERE progress ? 'applying'`) })
	owner, _, err := m.RoleOwner(t.Context(), role, 0)
	require.NoError(t, err)
	require.NoError(t, owner.Kill())
	m.sh("forgeyard build show 'shop#2' --wait --live")
	require.NoError(t, owner.Resume(t.Context()))
	m.requireServed("two")
	require.Len(t, strings.Fields(m.sh("find . -path '*/data/migrations' -exec cat {} +")), 2)
	require.True(t, m.holds(`SELECT count(*) = 2 FROM forge.rollout_receipts`))

	t.Log("a worker that cannot start, from an archive of Docker's format")
	builder.run(t, fmt.Sprintf(`cd %s; mkdir next; cd next; echo broken >index.html; printf 'FROM shop\nCOPY index.html /app/' >Dockerfile
		podman tag "$(podman images --quiet | head -1)" shop; podman build --quiet -t broken .; podman save --quiet -o ../image broken`, m.dir))
	m.run("release", "create", "shop", "broken", "--file", filepath.Join(m.dir, "image"), "--file", m.write("service.yaml", files["service.yaml"]))
	code, out := m.try("env", "deploy", production, "broken", "--wait")
	require.Equal(t, 1, code, out)
	require.Regexp(t, `reverted(?s:.*)worker.\d: run: exit status 1`, out)
	m.requireServed("two")
	stop()

	t.Log("a registry's image, and a rollback after the others were pruned")
	// Push an image that no release contains. Otherwise the image could keep its registry tag on the
	// hosts, if the release that contains it were pruned last.
	builder.run(t, fmt.Sprintf(`cd %s/next; printf 'FROM shop\nCOPY index.html /pulled' >Dockerfile; podman build --quiet -t pulled .
		podman push --quiet pulled %s/shop:2`, m.dir, registry))
	m.run("release", "create", "shop", "pulled", "--file", m.write("service.yaml", "image: "+registry+"/shop:2\nport: 3000\nhealth: {steady: 200ms}"))
	digest := builder.run(t, "skopeo inspect --tls-verify=false --format '{{.Digest}}' docker://"+registry+"/shop:2")
	require.Equal(t, registry+"/shop:2@"+digest, m.rollout("deploy", "pulled", "--wait").Receipt.Image)
	containers := func(n int) {
		m.await(fmt.Sprint(n, " containers are left"), func() bool {
			<-time.After(300 * time.Millisecond)
			return len(strings.Fields(hosts.run(t, "podman ps --all --quiet"))) == n
		})
	}
	containers(3)
	hosts.run(t, "podman image prune --all --force")
	first := m.sh("forgeyard env history shop/production -o json | grep -o 'main\\.1-[0-9a-f]*' | head -1")
	m.rollout("rollback", "--to", strings.TrimSpace(first), "--wait")
	m.requireServed("one")
	layout := strings.Fields(m.sh("find $PWD -path '*/revisions/*/image'"))[0]
	require.Contains(t, hosts.run(t, "skopeo inspect oci:"+layout), "Layers")

	m.checkExec()

	t.Log("a keeper is killed, and starts again without the fleet")
	containers(6)
	h := m.Hosts()[0]
	require.NoError(t, errors.Join(h.Link.Kill(), h.Keeper.Kill()))
	containers(4)
	require.NoError(t, h.Keeper.Start())
	m.await("it serves again", func() bool { page, _ := get(http.DefaultClient, "http://"+m.addresses[0]); return page == "one" })
	require.NoError(t, h.Link.Start())
	m.await("it is back", func() bool { return m.holds(`SELECT bool_and(forge.host_present(h)) FROM forge.hosts h`) })
	m.rollout("stop", "--yes", "--wait")
	m.run("env", "delete", production, "--yes")
	m.await("the hosts have left", func() bool { return m.holds(`SELECT count(*) = 0 FROM forge.host_orders`) })
	m.await("the images have gone with their revisions", func() bool { return hosts.run(t, "podman images --noheading --digests") == "" })
}

// checkExec tests `env exec`. Its checks apply to services with and without an image.
func (m *team) checkExec() {
	const run = "forgeyard env exec shop/production "
	var out, errs bytes.Buffer
	input := bytes.Repeat([]byte("\x00\xffbinary\r\n"), 300_000)
	cmd := m.shell(run + "-i -- sh -c 'cat; echo apart >&2; exit 7'")
	cmd.Stdin, cmd.Stdout, cmd.Stderr = bytes.NewReader(input), &out, &errs
	require.EqualError(m.t, cmd.Run(), "exit status 7", errs.String())
	require.True(m.t, bytes.Equal(input, out.Bytes()), "%d bytes came back", out.Len())
	require.Equal(m.t, "apart\n", errs.String())
	require.Contains(m.t, m.sh("TERM=vt220 "+run+"-t -- sh -c 'test -t 0 && echo a terminal: $TERM'"), "a terminal: vt220\r")
	require.Equal(m.t, "row\n", m.sh(run+"-- sh -c 'while echo row; do sleep 0.1; done' | head -1"))
	m.await("the command has ended with its reader", func() bool { return m.holds(`SELECT count(*) = 0 FROM forge.commands WHERE finished_at IS NULL`) })
	require.EqualError(m.t, m.shell(run+"-- no-such-program").Run(), "exit status 127")

	cmd = m.shell("exec " + run + `-- sh -c 'trap "exit 9" INT; echo ready; while :; do sleep 0.1; done'`)
	ready, err := cmd.StdoutPipe()
	require.NoError(m.t, errors.Join(err, cmd.Start()))
	_, err = ready.Read(make([]byte, 10))
	require.NoError(m.t, errors.Join(err, cmd.Process.Signal(syscall.SIGINT)))
	require.EqualError(m.t, cmd.Wait(), "exit status 9")
	require.True(m.t, m.holds(`SELECT count(*) > 0 FROM forge.commands WHERE exit_code = 9 AND log = E'ready\n'`))
}

func TestExecAndTasksAndLogsWorkWithoutContainers(t *testing.T) {
	t.Parallel()
	m := newTeam(t, fleet.Options{}, "")
	const tasks = "tasks: {greet: echo hello from the task, stuck: echo first; echo waits for a lock; sleep 600}"
	m.rollout("deploy", m.release("", "health: {steady: 100ms}\n"+tasks), "--wait")
	m.checkExec()
	code, out := m.try("env", "exec", production, "--limit", "1s", "--timeout", "1m", "sleep", "60")
	require.Equal(t, 128+int(syscall.SIGTERM), code, out)
	require.Contains(t, out, "it did not end within 1s")

	notes := m.write("notes", "")
	waiting := m.shell("exec forgeyard env tasks shop/production --run stuck --wait 2>notes")
	require.NoError(t, waiting.Start())
	m.await("the waiting command shows the task's last line", func() bool {
		said, _ := os.ReadFile(notes)
		return strings.Contains(string(said), "; its last line: waits for a lock\n")
	})
	require.Contains(t, m.run("env", "tasks", production, "--cancel", "stuck"), "it was cancelled by ")
	require.Error(t, waiting.Wait())

	followed := m.write("followed", "")
	follow := m.shell("exec forgeyard env logs -f shop/production >followed")
	require.NoError(t, follow.Start())
	has := func(text string, n int) func() bool {
		return func() bool { all, _ := os.ReadFile(followed); return strings.Count(string(all), text) == n }
	}
	m.await("each host's last lines are shown", has("began at", 3))
	require.Contains(t, m.run("env", "tasks", production, "--run", "greet", "--wait"), string(model.CommandSucceeded))
	m.await("a new line is shown", has("1.0.1 greet hello from the task", 1))
	require.NoError(t, errors.Join(follow.Process.Signal(syscall.SIGINT), follow.Wait()))
	require.True(t, has("began at", 3)())
	require.Contains(t, m.run("env", "tasks", production, "--log", "greet"), "hello from the task")
}
