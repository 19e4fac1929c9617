//go:build e2e

// This file tests searching the logs of three real hosts through the CLI.

package services

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/fleet"
)

// chatty is a service that writes 116 MiB of output. The line to find comes after the first 25 MiB, so it is within the 100 MiB that the host keeps, but far
// from the end of the log.
const chatty = `
secrets: [TOKEN]
health: {steady: 100ms}
tasks:
  chatter: >-
    filler() { yes "$(printf '%0999d' 0)" | head -n $1; }; echo the first line; filler 25000;
    printf 'needle\t\033[31m%s\033]0;title\007 <b>\n' "$TOKEN"; filler 92000; echo the last line`

func peakMemory(t *testing.T, pid int) (bytes int) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	require.NoError(t, err)
	kib := func(field string) int {
		n, err := strconv.Atoi(string(regexp.MustCompile(field + `:\s+(\d+)`).FindSubmatch(status)[1]))
		require.NoError(t, err)
		return n
	}
	// Subtract the executable's resident pages, because their number depends on the machine's page cache.
	return (kib("VmHWM") - kib("RssFile")) << 10
}

func TestLogsAreSearchedOnEachHost(t *testing.T) {
	t.Parallel()
	const token = "only-for-the-service"
	// Run the keepers with Go's default GOGC. With the higher value that the Makefile sets, their peak
	// memory would be mostly uncollected garbage, and would vary with the load.
	m := newTeam(t, fleet.Options{Nodes: 1, KeeperEnv: []string{"GOGC=100"}}, "rollout: {watch: 0s}")
	for _, h := range m.Hosts() {
		require.NoError(t, os.MkdirAll(filepath.Join(h.SecretsDir(), production), 0o700))
		require.NoError(t, os.WriteFile(filepath.Join(h.SecretsDir(), production, "TOKEN"), []byte(token), 0o600))
	}
	m.rollout("deploy", m.release("", chatty), "--wait")
	logs := func(args ...string) string { return m.run(append([]string{"env", "logs", production}, args...)...) }
	for range m.Hosts() { // Run the task once for each host. Successive runs go to different hosts.
		m.run("env", "tasks", production, "--run", "chatter", "--wait")
	}
	require.True(t, m.holds(`SELECT count(DISTINCT host) = 3 FROM forge.commands`))
	_, err := get(http.DefaultClient, "http://"+m.addresses[0]+"/hook/"+token+"?key=in-the-query")
	require.NoError(t, err)
	for _, h := range m.Hosts() {
		require.NoError(t, syscall.Kill(h.Keeper.PID(), syscall.SIGUSR2))
		m.await("the hand-over", func() bool {
			log, _ := os.ReadFile(h.Keeper.LogFile())
			return strings.Contains(string(log), "took over from the last binary")
		})
	}
	m.await("the hosts answer again", func() bool { return strings.Count(logs("-n", "1"), "the last line") == 3 })

	found := logs("--since", "1h", "--grep", "^needle|first line")
	require.Equal(t, 3, strings.Count(found, " 1.0.1 chatter needle\t***?]0;title? <b>\n"), found)
	require.Equal(t, 3, strings.Count(found, "are no longer kept"), found)
	require.NotContains(t, found, "first line")
	require.Contains(t, logs("host-1", "-n", "1", "--grep", "^needle", "--color", "always"), "needle\t\x1b[31m***?]0;title? <b>\x1b[0m\n")
	for _, h := range m.Hosts() {
		t.Log(h.Name, "used at most", peakMemory(t, h.Keeper.PID())>>20, "MiB")
		require.Less(t, peakMemory(t, h.Keeper.PID()), 90<<20)
	}
	var lines []model.LogLine
	for in := json.NewDecoder(strings.NewReader(logs("--process", "chatter", "-n", "1", "--grep", "^needle", "-o", "json"))); in.More(); {
		lines = append(lines, model.LogLine{})
		require.NoError(t, in.Decode(&lines[len(lines)-1]))
	}
	require.Len(t, lines, 3)
	require.Equal(t, "needle\t\x1b[31m***\x1b]0;title\a <b>", lines[0].Text)
	require.True(t, lines[0].Time <= lines[1].Time && lines[1].Time <= lines[2].Time, "%v", lines)
	require.Equal(t, 2000, strings.Count(logs("host-2", "-n", "2000"), "\n"))
	require.Regexp(t, `^host-1 \| \S+ 1\.0\.1 200 GET [\d.:]+/hook/\*\*\* 5B \S+ms 127\.\S+ \w{24}\n$`, logs("--requests"))

	require.NoError(t, m.Hosts()[2].Link.Kill())
	require.Contains(t, logs("-n", "1"), "host-3: no output: ")
}
