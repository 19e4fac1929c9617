// This file adapts cobra's help: it begins with the usual commands, wraps text to the terminal, and keeps the lists of
// flags short.

package cli

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
)

// helpWidth is how many columns help takes at most; a narrower terminal gets its own width.
const helpWidth = 80

// sharedFlags is a help template that refers to `forgeyard --help` instead of listing the global flags.
const sharedFlags = `{{if .HasAvailableInheritedFlags}}

Flags of every command (-o, --endpoint, --timeout, …): forgeyard --help{{end}}`

// fitHelp removes the inherited flags from cobra's template, and wraps text to the terminal. columns is 0 if the width
// is unknown.
func fitHelp(root *cobra.Command, columns int) {
	width := helpWidth
	if columns > 0 {
		width = min(width, columns)
	}
	show := root.HelpFunc()
	root.SetHelpFunc(func(c *cobra.Command, args []string) {
		if !isCompletion(c) {
			c.Long = fold(c.Long, width)
		}
		if c == root {
			c.Long += "\n\n" + usualCommands(root)
		}
		c.LocalFlags().VisitAll(simplifyFlag)
		show(c, args)
	})
	t := root.UsageTemplate()
	from := strings.Index(t, "{{if .HasAvailableInheritedFlags}}")
	to := strings.Index(t, "{{if .HasHelpSubCommands}}")
	if from < 0 || to < from {
		return // cobra's help template has an unexpected form, so leave it unchanged. The help is then longer, but still correct.
	}
	t = strings.TrimRight(t[:from], "\n") + sharedFlags + t[to:]
	// Shorten this line, so that it fits the width even for a nested command.
	t = strings.Replace(t, "for more information about a command.", "for more about a command.", 1)
	root.SetUsageTemplate(strings.ReplaceAll(t, ".LocalFlags.FlagUsages", fmt.Sprintf(".LocalFlags.FlagUsagesWrapped %d", width)))
}

// usualCommands lists the commands that a team needs in an ordinary week.
func usualCommands(root *cobra.Command) string {
	list := "The commands of an ordinary week:"
	for _, path := range []string{
		"ship", "env status", "env logs", "env var set", "env exec", "env rollback", "env undo", "env backup",
		"env restore", "build why", "cluster doctor", "console",
	} {
		c, _, _ := root.Find(strings.Fields(path)) // A test checks that each exists.
		list += fmt.Sprintf("\n  %-15s %s", path, c.Short)
	}
	return list
}

// simplifyFlag hides two details from help: that a switch accepts =true and =false, and an empty default. pflag
// recognizes the latter only for its own types. The flag cannot be parsed afterwards.
func simplifyFlag(f *pflag.Flag) {
	f.Value = struct{ pflag.Value }{f.Value}
	if f.DefValue == "[]" || f.DefValue == "0s" {
		f.DefValue = ""
	}
}

// isCompletion reports whether c is one of cobra's commands for shell completion, whose help has preformatted lines.
func isCompletion(c *cobra.Command) bool {
	return strings.HasPrefix(c.CommandPath(), c.Root().Name()+" completion")
}

// foldTexts wraps the long descriptions of a command and its subcommands.
func foldTexts(c *cobra.Command, width int) {
	c.Long = fold(c.Long, width)
	for _, sub := range c.Commands() {
		foldTexts(sub, width)
	}
}

// fold rewraps text to at most width columns. It does not split longer words, and keeps the empty lines between
// paragraphs.
func fold(text string, width int) string {
	paragraphs := strings.Split(text, "\n\n")
	for i, paragraph := range paragraphs {
		paragraphs[i] = shell.Wrap(strings.Join(strings.Fields(paragraph), " "), width, 0)
	}
	return strings.Join(paragraphs, "\n\n")
}
