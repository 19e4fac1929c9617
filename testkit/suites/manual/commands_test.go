// This file checks that every command that the manual shows exists with its flags, including those that no test can
// run, such as a GitHub fleet's.

package manual

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

var (
	shownCommand = regexp.MustCompile("(?m)(?:^ *|`|&& |\\$\\()forgeyard ([a-z][^`\n|;)]*)")
	longFlag     = regexp.MustCompile(` --([a-z][a-z0-9.-]*)`)
	quoted       = regexp.MustCompile(`"[^"]*"|'[^']*'`)
)

func TestEveryCommandInTheManualExists(t *testing.T) {
	tree := commandTree()
	tree.InitDefaultCompletionCmd() // Cobra otherwise adds it only when a command runs.
	guides, err := filepath.Glob(filepath.Join(root, "docs/*.md"))
	require.NoError(t, err)
	checked := 0
	for _, page := range append(guides, filepath.Join(root, "README.md")) {
		text, err := os.ReadFile(page)
		require.NoError(t, err)
		for _, m := range shownCommand.FindAllStringSubmatch(strings.ReplaceAll(string(text), "\\\n", " "), -1) {
			line := quoted.ReplaceAllString(m[1], "TEXT")
			for _, end := range []string{" -- ", " # ", " && "} {
				line, _, _ = strings.Cut(line, end)
			}
			words, _, _ := strings.Cut(line, " -")
			command, rest, err := tree.Find(strings.Fields(words))
			if !assert.NoError(t, err, "%s: %s", page, line) {
				continue
			}
			if command.HasSubCommands() && len(rest) > 0 && !strings.Contains(command.Use, " ") {
				assert.Equal(t, "…", rest[0], "%s: forgeyard %s", page, line)
			}
			for _, flag := range longFlag.FindAllStringSubmatch(line, -1) {
				command.InitDefaultHelpFlag()
				assert.NotNil(t, command.Flag(flag[1]), "%s: forgeyard %s", page, line)
			}
			checked++
		}
	}
	require.Greater(t, checked, 200)
}
