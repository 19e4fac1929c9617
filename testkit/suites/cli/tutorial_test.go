// This file tests that the commands of docs/tutorial.md run word for word in one shell, and print what the page shows.

package cli

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// lesson is one block of commands in the tutorial, with its expected output.
type lesson struct{ commands, output string }

func lessons(t *testing.T) (all []lesson) {
	page, err := os.ReadFile("../../../docs/tutorial.md")
	require.NoError(t, err)
	for _, block := range regexp.MustCompile("(?ms)^```(\\w*)\n(.*?)^```$").FindAllStringSubmatch(string(page), -1) {
		if block[1] == "sh" {
			all = append(all, lesson{commands: block[2]})
			continue
		}
		require.Equal(t, "text", block[1], "a block holds commands or their output")
		all[len(all)-1].output = block[2]
	}
	return all
}

// onlyReads matches a block of commands that changes nothing. The tutorial tells the reader to repeat such a block while work is in progress.
var onlyReads = regexp.MustCompile(`^((curl -s|echo|leader=\$\(forgeyard cluster status|forgeyard (build (why|show|list)|run logs|env (status|receipt)|cluster roles))\b.*\n)+$`)

// varying matches the output that differs between two runs of the tutorial: ids, hashes, times, durations, sizes, and a daemon with its epoch.
var varying = regexp.MustCompile(`\b([0-9A-Z]{26}|[0-9a-f]{12}|[0-9a-f]{7}|\d{4}-\S+Z|[\d.]+ (ms|s|min|[KMGT]iB)( \d+ s)?|\d+m\d\ds|node-[abc]( \d+)?)\b`)

func normalized(text string) string {
	return varying.ReplaceAllString(strings.Join(strings.Fields(text), " "), "_")
}

// shows reports whether got matches the output that the tutorial shows for this command. A … in the tutorial matches any text.
func (l lesson) shows(got string) bool {
	pattern := strings.ReplaceAll(regexp.QuoteMeta(normalized(l.output)), "…", ".*")
	return regexp.MustCompile("^" + pattern + "$").MatchString(normalized(got))
}

// terminal simulates the second shell of a user who follows the tutorial. It keeps its working directory and variables between code blocks.
type terminal struct {
	in  io.Writer
	out *bufio.Reader
}

func openTerminal(t *testing.T, dir string, env []string) terminal {
	ctx, cancel := context.WithTimeout(t.Context(), 5*commandBound)
	cmd := exec.CommandContext(ctx, "sh")
	cmd.Dir, cmd.Env, cmd.SysProcAttr = dir, env, &syscall.SysProcAttr{Setpgid: true}
	// Kill the whole process group, because a stuck command also holds the pipe open.
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	in, err := cmd.StdinPipe()
	require.NoError(t, err)
	out, err := cmd.StdoutPipe()
	require.NoError(t, err)
	cmd.Stderr = cmd.Stdout
	require.NoError(t, cmd.Start())
	t.Cleanup(func() {
		cancel()
		require.Error(t, cmd.Wait(), "the shell runs until it is killed")
	})
	return terminal{in, bufio.NewReader(out)}
}

// enter runs commands and returns all that they print.
func (s terminal) enter(t require.TestingT, commands string) string {
	_, err := fmt.Fprintf(s.in, "{\n%s} </dev/null\nprintf '\\0'\n", commands)
	require.NoError(t, err)
	text, err := s.out.ReadString(0)
	require.NoError(t, err, "%s\n%s", commands, text)
	return strings.TrimSuffix(text, "\x00")
}

func TestTutorialCommandsPrintWhatThePageShows(t *testing.T) {
	all := lessons(t)
	require.Greater(t, len(all), 10)

	// Skip `make run`. It only runs `forgeyard dev` on fixed ports, with an example that the tutorial does not use.
	require.Equal(t, lesson{commands: "make run\n"}, all[0])
	exe, temp := product(t), scratch(t)
	d := startDev(t, exe, temp, filepath.Join(temp, "out"))
	require.NoError(t, os.Symlink(filepath.Dir(exe), filepath.Join(temp, "bin")))
	shell := openTerminal(t, temp, environment("TMPDIR="+temp, "GIT_CONFIG_GLOBAL="+os.DevNull, "no_proxy=*"))

	for _, l := range all[1:] {
		check := func(c require.TestingT) {
			got := shell.enter(c, l.commands)
			require.True(c, l.shows(got), "%s\nprints:\n%s\nbut the page shows:\n%s", l.commands, got, l.output)
		}
		if onlyReads.MatchString(l.commands) {
			require.EventuallyWithT(t, func(c *assert.CollectT) { check(c) }, commandBound, 300*time.Millisecond)
		} else {
			check(t)
		}
	}

	// Check that the generated metrics reference is complete. This fleet is suitable for that, because the tutorial has exercised every role.
	t.Run("the reference lists every metric", func(t *testing.T) {
		page, err := os.ReadFile("../../../docs/reference/metrics.md")
		require.NoError(t, err)
		endpoints := strings.Split(strings.TrimSpace(shell.enter(t, "echo $FORGEYARD_ENDPOINTS\n")), ",")
		for _, endpoint := range endpoints {
			var text string
			require.EventuallyWithT(t, func(c *assert.CollectT) { text = scrape(c, endpoint) }, commandBound, 300*time.Millisecond)
			served := regexp.MustCompile(`(?m)^# TYPE (forgeyard_\w+) (\w+)$`).FindAllStringSubmatch(text, -1)
			require.NotEmpty(t, served)
			for _, m := range served {
				assert.True(t, strings.Contains(string(page), "| `"+m[1]+"` | "+m[2]+" |"), "the %s %s is not listed", m[2], m[1])
			}
		}
	})

	require.NoError(t, d.Signal(syscall.SIGINT))
	require.Eventually(t, func() bool { return !d.Running() }, commandBound, 50*time.Millisecond)
	require.NoDirExists(t, d.dir, "Ctrl-C removes the fleet's folder")
}

func scrape(t require.TestingT, endpoint string) string {
	answer, err := http.Get(endpoint + "/metrics")
	require.NoError(t, err)
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	require.NoError(t, err)
	require.Equal(t, http.StatusOK, answer.StatusCode, "%s", text)
	return string(text)
}
