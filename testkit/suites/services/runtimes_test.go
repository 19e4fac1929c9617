//go:build e2e

// This file tests jobs and services in containers, with Podman as root, rootless Podman and Docker.

package services

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/runtimes"
)

// newSoloTeam starts a fleet with one daemon and one host, which uses the container runtime rt.
// keeperArgs is the value of the keeper's --container-args flag.
func newSoloTeam(t testing.TB, rt *runtimes.Runtime, opts fleet.Options, keeperArgs string) *team {
	opts.Nodes, opts.Hosts = 1, 1
	opts.KeeperFlags = append([]string{"--container-runtime", rt.Program(), "--container-args", keeperArgs}, opts.KeeperFlags...)
	return newTeam(t, opts, "rollout: {watch: 0s}")
}

// deployImage releases and deploys an image that serves its version.
func (m *team) deployImage(rt *runtimes.Runtime, version, more string) {
	m.t.Helper()
	archive := rt.Build(m.t, "localhost/shop", "RUN mkdir /www && printf "+version+" >/www/index.html\nUSER 1234\nCMD httpd -f -p $PORT -h /www")
	service := m.write("service.yaml", "image: image\nhealth: {steady: 100ms}\ndrain: 1s\n"+more)
	m.run("release", "create", "shop", version, "--file", archive, "--file", service)
	m.rollout("deploy", version, "--wait")
	m.requireServed(version)
}

func (m *team) awaitContainers(rt *runtimes.Runtime, n int) {
	m.t.Helper()
	m.await(fmt.Sprint(n, " containers are left"), func() bool {
		<-time.After(100 * time.Millisecond)
		return len(rt.Containers(m.t)) == n
	})
}

func (m *team) awaitServed(version string) {
	m.t.Helper()
	m.await(version+" is served", func() bool { page, _ := get(http.DefaultClient, "http://"+m.addresses[0]); return page == version })
}

func TestServicesRunUnderEachContainerRuntime(t *testing.T) {
	runtimes.EachInEveryTier(t, func(t *testing.T, rt *runtimes.Runtime) {
		m := newSoloTeam(t, rt, fleet.Options{}, "")
		m.checkJobsWithServices(rt)

		t.Log("deploy, deploy again, roll back, and run a task and commands")
		m.deployImage(rt, "1", "tasks: {show: cat /www/index.html}")
		m.deployImage(rt, "2", "")
		m.rollout("rollback", "--wait")
		m.requireServed("1")
		m.run("env", "tasks", production, "--run", "show", "--wait")
		require.Regexp(t, `(?s)^succeeded.*\n1\s*$`, m.run("env", "tasks", production, "--log", "show"))
		m.checkExec()
		m.checkDetachKeysArrive()
		m.awaitContainers(rt, 1)

		t.Log("a killed keeper leaves no container")
		h := m.Hosts()[0]
		require.NoError(t, h.Keeper.Kill())
		m.awaitContainers(rt, 0)
		require.NoError(t, h.Keeper.Start())
		m.awaitServed("1")

		if rt.Kind == runtimes.Docker {
			t.Log("doctor warns once a trusted agent is on the machine of the agent")
			_, report := m.try("cluster", "doctor")
			require.NotContains(t, report, "FY-SVC-029")
			m.run("agents", "trust", m.Agents()[0].Name+"-trusted")
			_, report = m.try("cluster", "doctor")
			require.Contains(t, report, "FY-SVC-029")

			t.Log("the engine is stopped and started")
			rt.StopEngine(t)
			m.await("the status names the cause", func() bool { return strings.Contains(m.run("env", "status", production), "Docker does not answer") })
			rt.StartEngine(t)
			m.awaitServed("1")
			m.awaitContainers(rt, 1)
		}
		m.checkUsage(rt)
		log, err := os.ReadFile(h.Keeper.LogFile())
		require.NoError(t, err)
		require.NotContains(t, string(log), "cannot be removed")
	})
}

// dyingPodman is a wrapper script that simulates a crash of Podman. Once the file "armed" exists, the next `podman run` dies after creating
// the container's volumes but before recording the container. That window lasts about 10 ms, which is too short to hit with a real kill.
const dyingPodman = `#!/bin/sh
if [ "$1" = run ] && rm "$(dirname "$0")/armed" 2>/dev/null; then
	shift 2
	for word; do shift; case $word in --detach-keys=*) ;; *) set -- "$@" "$word" ;; esac; done
	podman rm "$(podman create "$@")" && podman volume ls --quiet >"$(dirname "$0")/orphaned"
	kill -KILL $$
fi
exec podman "$@"
`

func TestKilledPodmanClientLeavesNoVolume(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
		dir := t.TempDir()
		require.NoError(t, os.WriteFile(dir+"/podman", []byte(dyingPodman), 0o755))
		m := newSoloTeam(t, rt, fleet.Options{KeeperFlags: []string{"--container-runtime", dir + "/podman"}}, "")
		archive := rt.Build(t, "localhost/shop", "RUN mkdir /www && printf 1 >/www/seed && chown 1234 /www\nVOLUME /www\nUSER 1234\n"+
			"CMD cp /www/seed /www/index.html && httpd -f -p $PORT -h /www")
		m.run("release", "create", "shop", "1", "--file", archive, "--file", m.write("service.yaml", "image: image\nhealth: {steady: 100ms}\ndrain: 1s"))
		m.rollout("deploy", "1", "--wait")
		m.requireServed("1")
		awaitOneVolume := func() {
			m.await("only the service's volume is left", func() bool { return len(strings.Fields(rt.Sh(t, "podman volume ls --quiet"))) == 1 })
		}

		rt.Sh(t, "touch "+dir+"/armed")
		m.try("env", "exec", production, "--", "true")
		require.Len(t, strings.Fields(rt.Sh(t, "cat "+dir+"/orphaned")), 2)
		awaitOneVolume()

		require.NoError(t, m.Hosts()[0].Keeper.Kill())
		m.awaitContainers(rt, 0)
		require.NoError(t, m.Hosts()[0].Keeper.Start())
		m.awaitServed("1")
		awaitOneVolume()
	}, runtimes.Podman, runtimes.RootlessPodman)
}

// slowStart is a service that first listens only on its own loopback, as database images do while they initialize.
const slowStart = `{db: {image: ` + runtimes.BaseImage + `, port: 80, argv: [sh, -c,
  'echo setup >/tmp/index.html; timeout 2 httpd -f -p 127.0.0.1:80 -h /tmp; echo ready >/tmp/index.html; exec httpd -f -p 80 -h /tmp']}}`

func (m *team) checkJobsWithServices(rt *runtimes.Runtime) {
	const job = `, run: 'test "$(busybox wget -qO- $DB_HOST:$DB_PORT)" = ready', services: ` + slowStart + "}"
	out := m.run("run", "submit", "--wait", m.write("ci.yaml", "jobs: {inside: {image: "+runtimes.BaseImage+job+", outside: {attempt_limit: 1"+job+"}"))
	require.Contains(m.t, out, "succeeded")
	require.Empty(m.t, rt.Containers(m.t))
	if rt.Kind != runtimes.Docker {
		return
	}
	m.t.Log("two jobs do not share a network")
	const waits = "{image: " + runtimes.BaseImage + ", run: 'httpd -p 80 -h /bin; sleep 600'}"
	id := strings.TrimSpace(m.run("run", "submit", "-o", "name", m.write("ci.yaml", "jobs: {a: "+waits+", b: "+waits+"}")))
	m.await("both run", func() bool { return len(strings.Fields(rt.Sh(m.t, "docker ps --quiet"))) == 2 })
	rt.Sh(m.t, `set -- $(docker ps --quiet); address=$(docker inspect --format '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}' $1)
		timeout 60 sh -c "until docker exec $1 wget -qO/dev/null $address/sh; do sleep 0.1; done"
		if docker exec $2 timeout 1 wget -qO/dev/null $address/sh; then exit 1; fi`)
	m.run("run", "cancel", id)
	m.awaitContainers(rt, 0)
}

// checkDetachKeysArrive checks that Ctrl-P and Ctrl-Q reach the command. By default the runtimes' clients would detach on those keys.
func (m *team) checkDetachKeysArrive() {
	const echoKeys = `sh -c 'stty raw -echo; echo ready; for key in 1 2; do head -c1 | od -An -tx1; done'`
	cmd := m.shell(`exec script -qec "forgeyard env exec -it shop/production -- ` + echoKeys + `" /dev/null`) // The program script(1) provides the terminal.
	keys, err := cmd.StdinPipe()
	screen, noScreen := cmd.StdoutPipe()
	require.NoError(m.t, errors.Join(err, noScreen, cmd.Start()))
	giveUp := time.AfterFunc(patience, func() { _ = cmd.Process.Kill() })
	defer giveUp.Stop()
	lines := bufio.NewReader(screen)
	for _, step := range []struct{ shown, typed string }{{"ready", "\x10"}, {"10", "\x11"}, {"11", ""}} {
		line, err := lines.ReadString('\n')
		require.NoError(m.t, err, "waiting for %s", step.shown)
		require.Equal(m.t, step.shown, strings.TrimSpace(line))
		_, err = io.WriteString(keys, step.typed)
		require.True(m.t, err == nil || step.typed == "", err)
	}
	require.NoError(m.t, cmd.Wait())
}

// Podman starts a named network's DNS server together with the network's first container. Later
// containers still need that server after the first one has stopped.
func TestNamedPodmanNetworkKeepsItsDNS(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
		rt.Sh(t, "podman network create shop")
		m := newSoloTeam(t, rt, fleet.Options{}, "--network shop")
		m.deployImage(rt, "1", "")
		m.deployImage(rt, "2", "")
		m.awaitContainers(rt, 1)
		m.await("the old container's supervisor has ended", func() bool {
			left, _ := filepath.Glob(filepath.Join(m.Hosts()[0].Dir(), "containers", "*"))
			return len(left) == 1
		})
		name := rt.Containers(t)[0]
		require.Contains(t, rt.Sh(t, "podman exec "+name+" nslookup -type=a "+name+".dns.podman"), "Name:")
		m.requireServed("2")
	}, runtimes.Podman, runtimes.RootlessPodman)
}
