// This file names the command that was meant when a user leaves out its group, and types only a verb such as logs.

package cli

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// guesses maps a verb of forgeyard env to the other command that it may mean, if there is one.
func guesses() map[string]string {
	return map[string]string{
		"logs":     "for a job: forgeyard run logs RUN",
		"status":   "for the daemons: forgeyard cluster status",
		"backup":   "for the fleet's own data: forgeyard fleet backup",
		"rollback": "for a channel: forgeyard release rollback PROJECT/CHANNEL",
		"undo":     "",
		"restore":  "for a lost server: forgeyard fleet restore FILE",
		"restart":  "",
		"exec":     "",
	}
}

// explainGuess replaces the usage error of a command line that begins with a verb of forgeyard env. The flags of such a
// line are unknown too, so it reads the raw arguments. It returns any other error unchanged.
func explainGuess(root *cobra.Command, args []string, err error) error {
	words := slices.DeleteFunc(slices.Clone(args), func(arg string) bool { return strings.HasPrefix(arg, "-") })
	if parsed := root.Flags().Args(); len(parsed) > 0 {
		words = append([]string{parsed[0]}, words...) // This skips the values of global flags before the verb.
	}
	verb := shell.First(words)
	other, isGuess := guesses()[verb]
	if !isGuess {
		return err
	}
	environment := "ENV"
	if i := slices.IndexFunc(words, func(word string) bool { return service.CheckName(word) == nil }); i >= 0 {
		environment = words[i]
	}
	hint := "for an application, run: forgeyard env " + verb + " " + environment
	if verb == "exec" {
		hint += " -- COMMAND"
	}
	if other != "" && environment == "ENV" {
		hint += "; " + other
	}
	return shell.Usagef(hint, "unknown command %q for %q", verb, root.CommandPath())
}
