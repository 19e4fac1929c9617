//go:build e2e

// This file tests that jobs in containers behave like plain jobs, are isolated from the agent and each other, and are
// always cleaned up.

package agents

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

const inImage = "image: " + image + "\n"

func TestContainerJobsRunIsolatedAndReportFailures(t *testing.T) {
	t.Parallel()
	s, p := newSite(t), newPodman(t)
	for name, test := range map[string]func(*testing.T, *site, podman){
		"as a plain job": likePlainJob, "failures": failures, "separation": separation, "signals": signals, "killed agent": killedAgent, "flags": badFlags,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, s, p)
		})
	}
}

func likePlainJob(t *testing.T, s *site, p podman) {
	secrets, source := t.TempDir(), t.TempDir()
	write(t, filepath.Join(secrets, "TOKEN"), "it's a\n\"long $secret\"\n")
	write(t, filepath.Join(source, "input"), "of the source")
	a := s.agent(t, "same", p.flags("--secrets-dir", secrets)...)
	id := s.submit(t, a, inImage+`
secrets: [TOKEN]
cache: [~/.cache/tool, deps]
env: {TEXT: "a 'b'\n$(c) \\ \x10\x11", IFS: x, PATH: "/nowhere:/bin", CONTAINER_HOST: "unix:///nowhere"}
outputs: [{name: out, path: out}]
steps:
  - {name: first, run: 'sleep 600 & echo $! >pid; echo "token $TOKEN"; echo to stderr >&2; cat; echo "$(pwd) $HOME $TMPDIR $(umask) $OF_IMAGE $FORGEYARD_ATTEMPT"'}
  - {name: second, argv: [printf, '[%s]\n', "two\nlines", "", "*"]}
  - run: kill -0 $(cat pid); mkdir out; cp input out/; printf %s "$TEXT|$TOKEN" >out/text; echo 1 >deps/d; echo 2 >~/.cache/tool/t`, "--source", source)
	require.Contains(t, s.ends(t, id, "succeeded"), "== step first\ntoken ***\nto stderr\n/forgeyard/job /forgeyard/home /tmp 0022 yes 1\n== step second\n[two\nlines]\n[]\n[*]\n")
	fetched := filepath.Join(t.TempDir(), "fetched")
	s.cli(t, "run", "artifacts", id, "it", "out", "--out", fetched)
	for name, want := range map[string]string{"input": "of the source", "text": "a 'b'\n$(c) \\ \x10\x11|it's a\n\"long $secret\""} {
		got, err := exec.Command("find", fetched, "-name", name, "-exec", "cat", "{}", ";").Output()
		require.NoError(t, err)
		require.Equal(t, want, string(got))
	}
	require.Contains(t, s.succeeds(t, a, inImage+"cache: [~/.cache/tool, deps]\nrun: echo kept $(cat deps/d ~/.cache/tool/t)"), "kept 1 2")
	require.Contains(t, s.succeeds(t, a, "cache: [deps]\nrun: test ! -e /forgeyard/job"), "cache deps: empty", "a job without an image runs outside, with caches of its own")
	require.Empty(t, p.containers(t, a))
}

func failures(t *testing.T, s *site, p podman) {
	a := s.agent(t, "failing", p.flags("--max-processes", "10", "--max-disk", "4MiB")...)
	for job, want := range map[string]string{
		inImage + "steps: [{name: a, run: 'true'}, {name: b, run: exit 3}, {name: c, run: 'true'}]": "step b: exit status 3",
		inImage + "run: exit 125":                                       "exit status 125",
		inImage + "argv: [missing]":                                     "exit status 127",
		inImage + "run: for i in $(seq 20); do sleep 600 & done; wait":  "more than 10 processes",
		inImage + "run: head -c 9000000 /dev/zero >/tmp/big; sleep 600": "more than 4194304 bytes",
		"image: localhost/missing:1\nrun: 'true'":                       "no container of the image localhost/missing:1",
	} {
		require.Contains(t, s.fails(t, a, job+"\nattempt_limit: 1"), want)
		require.Empty(t, p.containers(t, a), job)
	}
}

func separation(t *testing.T, s *site, p podman) {
	a := s.agent(t, "forks", p.flags("--containers-only", "--default-image", image)...)
	neighbour := s.submit(t, a, "run: touch ~/private /tmp/private private; until test -e go; do sleep 0.1; done")
	private := a.awaitFile(t, "private")
	key := filepath.Join(a.dir, "agent.key")
	require.FileExists(t, key)
	log := s.succeeds(t, a, fmt.Sprintf(`
run: |
  test "$OF_IMAGE" = yes
  test ! -e %s -a ! -e %s
  echo "found [$(find / -path /proc -prune -o -path /sys -prune -o \( -name private -o -name agent.key \) -print)]"
  echo "neighbours $(ps | grep -c 'unti[l]')"
  echo "inherited $(cat /proc/[0-9]*/environ | grep -c 'FORGEYARD_[BT]')"`, key, private))
	require.Contains(t, log, "found []\nneighbours 0\ninherited 0\n")

	// The job plants symlinks to the agent's private files in its outputs and caches. The agent reads
	// those paths outside the container, and must not follow the links.
	log = s.fails(t, a, fmt.Sprintf(`
cache: [deps, deep/data]
outputs: [{name: a, path: key, when: always}, {name: b, path: dir/agent.key, when: always}, {name: c, path: "dir/*.key", when: always}]
run: rm -r deps deep; ln -s %s key; for link in dir deps deep; do ln -s %s $link; done`, key, a.dir))
	for _, want := range []string{"output a cannot be kept", "output b cannot be kept", "output c cannot be kept", "cache deps is not kept", "cache deep/data is not kept"} {
		require.Contains(t, log, want)
	}
	write(t, filepath.Join(filepath.Dir(private), "go"), "")
	s.ends(t, neighbour, "succeeded")
}

// running waits until a job has created the file "started". It returns the PIDs of the processes in
// the job's container, as seen from outside the container.
func running(t *testing.T, p podman, a *agent) (pids []int) {
	a.awaitFile(t, "started")
	for _, field := range strings.Fields(p.run(t, "top", p.containers(t, a)[0], "hpid"))[1:] {
		if pid, err := strconv.Atoi(field); err == nil {
			pids = append(pids, pid)
		}
	}
	require.NotEmpty(t, pids)
	return pids
}

// status returns a field of a process's status, or "" if there is no such process.
func status(pid int, field string) string {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	_, rest, _ := strings.Cut(string(text), "\n"+field+":")
	return append(strings.Fields(rest), "")[0]
}

func alive(pid int) bool { return !slices.Contains([]string{"", "Z", "X"}, status(pid, "State")) }

func requireGone(t *testing.T, p podman, a *agent, pids []int) {
	t.Helper()
	require.Empty(t, p.containers(t, a))
	require.False(t, slices.ContainsFunc(pids, alive))
}

func signals(t *testing.T, s *site, p podman) {
	a := s.agent(t, "signals", p.flags()...)
	id := s.submit(t, a, inImage+`
steps:
  - run: (trap 'sleep 0.3; echo child had its grace; exit' TERM; touch started; sleep 600 & wait) & trap 'exit 0' TERM; wait
  - run: echo next step`)
	pids := running(t, p, a)
	s.cli(t, "run", "cancel", id)
	log := s.ends(t, id, "cancelled")
	require.Contains(t, log, "child had its grace")
	require.NotContains(t, log, "next step")
	await(t, "the cancelled job's container is removed", func() bool { return len(p.containers(t, a)) == 0 })
	requireGone(t, p, a, pids)

	require.Contains(t, s.fails(t, a, inImage+"timeout: 2s\nrun: trap '' TERM; sleep 600"), "time limit")
	require.Empty(t, p.containers(t, a))
}

func killedAgent(t *testing.T, s *site, p podman) {
	// stubborn is a job that is hard to stop. It ignores SIGTERM, and kills the helper process that normally stops the container when stdin closes.
	const stubborn = inImage + "attempt_limit: 1\nrun: trap '' TERM; kill -KILL -1 || true; touch started; sleep 600"
	a := s.agent(t, "killed", p.flags()...)
	id := s.submit(t, a, stubborn)
	pids := running(t, p, a)
	require.NoError(t, a.Kill())
	await(t, "the supervisor removes the container", func() bool { return len(p.containers(t, a)) == 0 })
	requireGone(t, p, a, pids)
	a.start(t)
	s.ends(t, id, "failed")

	id = s.submit(t, a, inImage+"attempt_limit: 1\nrun: trap '' TERM; touch started; sleep 600")
	pids = running(t, p, a)
	killWithSupervisor(t, a, pids)
	await(t, "the container kills its steps", func() bool { return !slices.ContainsFunc(pids, alive) })
	a.start(t)
	s.ends(t, id, "failed")

	id = s.submit(t, a, stubborn)
	pids = running(t, p, a)
	killWithSupervisor(t, a, pids)
	a.start(t)
	s.ends(t, id, "failed")
	requireGone(t, p, a, pids)
}

// killWithSupervisor kills an agent and the supervisor of a container, so that neither can clean up.
func killWithSupervisor(t *testing.T, a *agent, pids []int) {
	supervisor := pids[0]
	for status(supervisor, "PPid") != strconv.Itoa(a.PID()) {
		var err error
		supervisor, err = strconv.Atoi(status(supervisor, "PPid"))
		require.NoError(t, err, "the container does not descend from the agent")
	}
	require.NoError(t, syscall.Kill(supervisor, syscall.SIGSTOP))
	require.NoError(t, a.Signal(syscall.SIGSTOP))
	require.NoError(t, syscall.Kill(supervisor, syscall.SIGKILL))
	require.NoError(t, a.Kill())
}

func badFlags(t *testing.T, s *site, p podman) {
	a := s.agent(t, "flags")
	for want, flags := range map[string][]string{
		"needs --default-image":                {"--containers-only"},
		"add --containers-only":                {"--default-image", image},
		"the container runtime cannot be used": {"--container-runtime", "/nowhere/podman"},
		"is not the name of an image":          p.flags("--containers-only", "--default-image=--privileged"),
		"such as 500MB":                        {"--max-cache", "much"},
	} {
		cmd := exec.Command(s.binary, append(a.args, flags...)...)
		cmd.Dir = a.dir
		out, err := cmd.CombinedOutput()
		require.Error(t, err)
		require.Contains(t, strings.Join(strings.Fields(string(out)), " "), want)
	}
	id := s.submit(t, a, inImage+"run: 'true'")
	await(t, "the job waits for an agent with containers", func() bool {
		_, why := s.try(t, "run", "why", id)
		return strings.Contains(why, "forgeyard:containers") || strings.Contains(why, "--container-runtime")
	})
}
