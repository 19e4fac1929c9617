//go:build e2e

// This file tests `forgeyard ship` with ordinary container images that were not designed for Forgeyard, and with applications that fail.

package services

import (
	"encoding/base64"
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/runtimes"
)

// fails runs a shell command that must fail, and returns its output.
func (m *team) fails(line string) string {
	m.t.Helper()
	out, err := m.shell(line).CombinedOutput()
	require.Error(m.t, err, "%s", out)
	return string(out)
}

func TestShipHandlesAnImageThatDeclaresAHealthcheckAndAVolume(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
		const ship = "forgeyard ship " + production + " --commit none "
		s := newShipShop(t, rt, fleet.Options{}, "")
		build := func(name, page string) {
			s.write("context/index.html", page)
			rt.Sh(t, fmt.Sprintf("BUILDAH_FORMAT=docker $RUNTIME build --quiet -t %s %s/context", name, s.dir))
		}
		s.write("context/Dockerfile", "FROM "+s.base+`
			ENTRYPOINT [""]
			VOLUME /data
			HEALTHCHECK CMD cat /www/index.html; test -n "$FORGEYARD_VERSION" && ! grep -q broken /www/index.html
			CMD ["httpd", "-f", "-p", "3000", "-h", "/www"]
			COPY index.html /www/`)
		s.sh("rm service.yaml")
		build("shop", "first")
		out, _ := s.ship("first", "--image", "shop", "--port", "3000")
		require.Contains(t, out, "HEALTHCHECK")

		t.Log("the advised commands add a volume without the image")
		_, advice, _ := strings.Cut(out, "of this version: ")
		advice, _, _ = strings.Cut(advice, "\n")
		s.keepDataByTheGuide(advice)
		require.Contains(t, s.fails(advice), "was not written")
		s.sh("grep 'port: 3000' service.yaml")
		require.Contains(t, s.sh(ship+"--keep-image"), "exists already")

		t.Log("a file without a port and a check keeps both, so a broken image does not go live")
		const withoutData = ship + "--drop-volume data " // These files lack the volume, which has files by now.
		s.write("service.yaml", "health: {within: 20s}")
		build("shop", "broken")
		out = s.fails(withoutData + "--image shop")
		require.Regexp(t, `(?s)health.command: broken.*health.command: exit status 1`, out)
		require.Regexp(t, `--drop-volume data .*--no-healthcheck`, out)
		s.write("service.yaml", "health: {within: 20s, command: sleep 60, timeout: 1s}")
		require.Contains(t, s.fails(withoutData+"--keep-image"), "health.command did not end within health.timeout")
		s.write("service.yaml", "health: {within: 20s}\nport: 8000")
		require.Regexp(t, `it listens on \S+:3000`, s.fails(withoutData+"--keep-image"))
		s.requireServed("first")

		t.Log("a registry's image is kept although its tag has moved, and --pull uploads the new one")
		const pushed = runtimes.Registry + "/shop:1"
		publish := func(page string) { build(pushed, page); rt.Sh(t, "$RUNTIME push "+pushed+"; $RUNTIME rmi "+pushed) }
		s.write("service.yaml", "drain: 1s\nvolumes: {data: /data}")
		publish("second")
		s.ship("second", "--image", pushed)
		publish("third")
		s.ship("second", "--keep-image", "--version=kept")
		out, _ = s.ship("third", "--image", pushed, "--pull")
		require.Regexp(t, `uploaded [\d.]+ [KM]iB`, out)
		require.Contains(t, s.fails(ship+"--pull --image "+pushed+"0"), "cannot be pulled")
	}, runtimes.Podman, runtimes.Docker)
}

func TestShipPrintsTheCommandThatLeavesOutAnInheritedHealthcheck(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
		s := newShipShop(t, rt, fleet.Options{}, "")
		s.write("context/index.html", "first")
		s.write("context/Dockerfile", "FROM "+s.base+`
			ENTRYPOINT [""]
			HEALTHCHECK --interval=1s --timeout=1s --retries=1 CMD wget -qO- http://127.0.0.1:2019/metrics
			CMD ["httpd", "-f", "-p", "3000", "-h", "/www"]
			COPY index.html /www/`)
		rt.Sh(t, "BUILDAH_FORMAT=docker $RUNTIME build --quiet -t shop "+s.dir+"/context")
		out := s.fails("rm service.yaml; forgeyard ship " + production + " --commit none --image shop --port 3000 --version 1")
		require.Contains(t, out, "The check is the image's HEALTHCHECK")
		advice := regexp.MustCompile(`(?m)^ *forgeyard ship .*--no-healthcheck$`).FindString(out)
		require.NotEmpty(t, advice, out)
		s.sh(advice)
		s.requireServed("first")
	}, runtimes.Podman)
}

func TestShipPullsImagesWithTheUsersRegistryLogin(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
		const image, password = runtimes.PrivateRegistry + "/shop:1", "correct-horse-battery"
		const ship = "forgeyard ship " + production + " --commit none --image " + image
		s := newShipShop(t, rt, fleet.Options{}, "")
		rt.StartPrivateRegistry(t, "ci", password)
		login := "export DOCKER_CONFIG=" + s.dir + "/login; " // Only the CLI gets DOCKER_CONFIG, so the host does not have the registry login.
		s.build(image, "private")
		rt.Sh(t, fmt.Sprintf("%s echo %s | $RUNTIME login -u ci --password-stdin %s; $RUNTIME push %s", login, password, runtimes.PrivateRegistry, image))

		t.Log("a missing or wrong login fails, although this machine still has an image of that name")
		s.sh("mkdir wrong")
		wrong := base64.StdEncoding.EncodeToString([]byte("ci:expired"))
		s.write("wrong/config.json", fmt.Sprintf(`{"auths": {%q: {"auth": %q}}}`, runtimes.PrivateRegistry, wrong))
		for _, prelude := range []string{"", "export DOCKER_CONFIG=" + s.dir + "/wrong; "} {
			out := s.fails(prelude + ship + " --pull")
			require.Regexp(t, `(?is)cannot be pulled.*`+rt.Program()+` says: [^;]*(auth|password).*docker login`, out)
		}

		t.Log("the host has no login, and its failure names the flag")
		rt.Sh(t, "$RUNTIME rmi "+image)
		require.Contains(t, s.fails(login+ship), "--pull")
		s.prelude = login
		out, _ := s.ship("private", "--image", image, "--pull")
		require.NotContains(t, out, password)
	}, runtimes.Podman, runtimes.Docker)
}

// keepDataByTheGuide follows docs/reference/variables.md to move a file from the container's non-persistent
// /data into a real volume. The writeService argument is the command that `forgeyard ship` suggested.
func (s *shipShop) keepDataByTheGuide(writeService string) {
	t := s.t
	s.host.Sh(t, "$RUNTIME exec $($RUNTIME ps -qf label=forgeyard.process=run) sh -c 'echo precious >/data/file'")
	refusal := s.fails("forgeyard env var set " + production + " MODE=new")
	_, lines := guide(t, "reference/variables.md")
	lines = lines[slices.IndexFunc(lines, func(line string) bool { return strings.Contains(line, "podman cp") }):]
	require.Contains(t, strings.ReplaceAll(refusal, "FOLDER", "/data"), lines[0])
	require.Contains(t, lines[1], strings.TrimSpace(writeService))
	s.host.Sh(t, "cd "+s.dir+"; "+strings.ReplaceAll(lines[0], "podman", "$RUNTIME"))
	out := s.sh(strings.Join(lines[1:], "\n"))
	require.Regexp(t, `uploaded \d+ B`, out)
	require.NotContains(t, out, "VOLUME")
	s.sh("forgeyard env var set " + production + " MODE=new")
	require.Contains(t, s.sh("forgeyard env exec "+production+" -- cat /data/file"), "precious")
}

// failingPrograms holds programs that fail with a long stack trace, and with a secret in the error message.
var failingPrograms = []struct{ program, file, source string }{
	{"ruby", "app.rb", `def f(n) = n == 0 ? raise(KeyError, "no " + "database at " + ENV["KEY"]) : f(n - 1); f(45)`},
	{"python3", "app.py", `import os
def f(n): return g(n - 1) if n else {}["other"]
def g(n): return f(n)
try: raise OSError("no " + "database at " + os.environ["KEY"])
finally: f(45)`},
	{"node", "app.js", `Error.stackTraceLimit = 50; function f(n) { if (!n) throw new Error("no " + "database at " + process.env.KEY); f(n - 1) } f(45)`},
	{"java", "App.java", `class App {
		static void f(int n) { if (n == 0) throw new IllegalStateException("no " + "database at " + System.getenv("KEY")); f(n - 1); }
		public static void main(String[] args) { try { f(45); } catch (Exception e) { throw new RuntimeException("start", e); } } }`},
	{"php", "app.php", `<?php function f($n) { if (!$n) throw new RuntimeException("no " . "database at " . getenv("KEY")); f($n - 1); } f(45);`},
	{"go", "app.go", `package main; import "syscall"
		func f(n int) { if key, _ := syscall.Getenv("KEY"); n == 0 { panic("no " + "database at " + key) }; f(n - 1) }; func main() { f(45) }`},
}

func TestShipShowsTheErrorOutputOfACrashingApplication(t *testing.T) {
	const secret, ship = "correct-horse-battery", "forgeyard ship " + production + " --commit none"
	m := newTeam(t, fleet.Options{Nodes: 1, Hosts: 1}, "rollout: {watch: 0s}")
	m.sh(fmt.Sprintf("umask 077; mkdir -p %s/%s; printf %s >%[1]s/%[2]s/KEY", m.Hosts()[0].SecretsDir(), production, secret))
	for _, p := range failingPrograms {
		program, err := exec.LookPath(p.program)
		require.NoError(t, err, "make nightlytools installs it")
		command := fmt.Sprintf("[%s, %s]", program, m.write(p.file, p.source))
		if p.program == "go" {
			m.sh("go build -o app app.go")
			command = "[" + m.dir + "/app]"
		}
		for _, field := range []string{"run: ", "run: [sleep, '60']\nbefore: "} {
			m.write("service.yaml", "secrets: [KEY]\n"+field+command)
			out := m.fails(ship)
			require.Regexp(t, `(?s)last lines:.*no database at`, out, p.program)
			_, advice, _ := strings.Cut(out, "now: see: ")
			log := m.sh(strings.Split(advice, "\n")[0])
			require.Contains(t, log, p.file)
			require.NotContains(t, out+log, secret)
		}
	}

	t.Log("a migration that waits until ship has shown its output ends")
	m.write("service.yaml", "run: 'false'\ntimeout: 1m\nbefore: echo migrating; until grep -q '| migrating' "+m.dir+"/out; do sleep 0.1; done; echo migrated")
	out := m.sh(ship + " >out 2>&1 || cat out")
	require.Regexp(t, `(?s)\| migrated.*run: exit status 1`, out)
	require.Equal(t, 1, strings.Count(out, "| migrating"))
}
