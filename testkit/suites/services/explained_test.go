//go:build e2e

// This file tests that the status and the log name the true cause of what goes wrong in a container.

package services

import (
	"strings"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/internal/runtimes"
)

// awaitOutput waits until a command about the environment prints a text.
func (m *team) awaitOutput(verb, text string) {
	m.t.Helper()
	m.await("env "+verb+" has: "+text, func() bool {
		return strings.Contains(strings.Join(strings.Fields(m.run("env", verb, production)), " "), text)
	})
}

// stubbornService ignores SIGTERM. With a memory limit, the kernel kills one of its children.
const stubbornService = `image: image
port: 80
run: "trap '' TERM; dd if=/dev/zero of=/dev/null bs=100M count=1 || true; httpd -f -p 80 -h /storage"
volumes: ["storage:/lost", "storage:/storage:rw"]
health: {steady: 100ms}
drain: 1s
tasks: {late: {run: [timeout, -s, KILL, "0.1", sleep, "600"]}}
`

// checkFailuresAreExplained checks that the environment's status and log explain why a container failed. "archive" is an image
// archive made by uploadsImage, and the volume for that image must already exist. The environment is stopped afterwards.
func (m *team) checkFailuresAreExplained(rt *runtimes.Runtime, archive string) {
	t, service := m.t, stubbornService
	if rt.Kind != runtimes.RootlessPodman {
		service += "limits: {memory: 64MiB}"
	}
	m.run("release", "create", "shop", "stubborn", "--file", archive, "--file", m.write("service.yaml", service))
	m.rollout("deploy", "stubborn", "--wait")
	m.awaitOutput("status", "/lost is not kept")
	require.Contains(t, m.run("env", "exec", production, "--", "grep", "/dev/shm", "/proc/mounts"), "size=1048576k")
	if rt.Kind != runtimes.RootlessPodman {
		m.awaitOutput("status", "for lack of memory (1 so far); limits.memory is 64MiB")
		_, out := m.try("env", "tasks", production, "--run", "late", "--wait")
		require.Contains(t, out, "exit status 137")
		require.NotContains(t, out, "memory")
	}

	t.Log("a new image runs as another user than the one who owns the volume")
	m.run("release", "create", "shop", "other-user", "--file", rt.Build(t, "localhost/other", "USER 4321:4321"), "--file",
		m.write("service.yaml", "image: image\nrun: [touch, /storage/starts]\nvolumes: {storage: /storage}"))
	code, out := m.try("env", "deploy", production, "other-user", "--wait", "-o", "json")
	require.Equal(t, 1, code, out)
	require.Contains(t, out, "the volume storage has files that belong to user 1234, and the image runs as user 4321")

	m.rollout("stop", "--yes", "--wait")
	m.awaitOutput("logs", "run: it was killed, because it still ran 1s after the signal to stop")
	m.awaitOutput("status", "the process of stubborn was killed")
}
