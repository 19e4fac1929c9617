//go:build e2e

// This file runs the shell blocks of README.md verbatim, while the example that `make run` starts is running.

package cli

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// readmeBlocks returns the commands of each shell block of README.md, without their comments.
func readmeBlocks(t *testing.T) (blocks [][]string) {
	page, err := os.ReadFile("../../../README.md")
	require.NoError(t, err)
	for _, block := range fenced.FindAllStringSubmatch(string(page), -1) {
		if block[1] != "sh" {
			continue
		}
		var commands []string
		for line := range strings.Lines(block[2]) {
			command, _, _ := strings.Cut(line, " # ")
			commands = append(commands, strings.TrimSpace(command))
		}
		blocks = append(blocks, commands)
	}
	return blocks
}

func TestCommandsOfTheReadmeWork(t *testing.T) {
	blocks := readmeBlocks(t)
	require.Len(t, blocks, 5)
	// The second and third blocks need servers, so `make hosttest` tests those commands.
	install, push, failover := blocks[0], blocks[3], blocks[4]

	// The README's first code block clones this repository and runs its tests. Instead of its `make run`,
	// run the equivalent `forgeyard dev --example`.
	require.Equal(t, []string{"make run", "make test"}, install[1:])
	exe, temp := product(t), scratch(t)
	d := startDev(t, exe, temp, filepath.Join(temp, "out"), "--example")
	require.Contains(t, d.output(), "Push a change and watch it arrive")

	require.NoError(t, os.Symlink(filepath.Dir(exe), filepath.Join(temp, "bin")))
	r := reader{t, openTerminal(t, temp, environment("TMPDIR="+temp, "GIT_CONFIG_GLOBAL="+os.DevNull, "no_proxy=*")), temp}
	await := func(line, want string) {
		require.EventuallyWithT(t, func(c *assert.CollectT) { require.Contains(c, r.run(c, line), want) }, 2*commandBound, 300*time.Millisecond)
	}

	for _, line := range push {
		switch {
		case strings.HasSuffix(line, "--watch"): // A user who follows the guide would stop this command with Ctrl-C.
			await("timeout -s INT 2 "+line+" | cat", "main.2")
		case strings.HasPrefix(line, "curl"):
			await(line, "Hi from Forgeyard (version main.2-")
		default:
			r.run(t, line)
		}
	}

	r.run(t, failover[0])
	for _, line := range failover[1:] {
		await(line, "") // Retry the command, because it may fail until the election has finished.
	}
	r.run(t, "git commit -q --allow-empty -m 'Push again' && git push -q")
	await(push[len(push)-1], "(version main.3-")

	require.NoError(t, d.Signal(syscall.SIGINT))
	require.Eventually(t, func() bool { return !d.Running() }, commandBound, 50*time.Millisecond)
}
