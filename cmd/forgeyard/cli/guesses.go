// This file names the command that was meant when a user leaves out its group, or types a word that other tools use
// for an application.

package cli

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// guess is what a user may have meant. Its texts contain ENV and VERSION, which the user's arguments replace.
type guess struct {
	meant string
	other string // other is a further possibility if no environment was named.
}

// guesses returns the guesses by the first words of a command line.
func guesses() map[string]guess {
	const env = "for an application, run: forgeyard env "
	return map[string]guess{
		"logs":     {env + "logs ENV", "for a job: forgeyard run logs RUN"},
		"status":   {env + "status ENV", "for the daemons: forgeyard cluster status"},
		"backup":   {env + "backup ENV", "for the fleet's own data: forgeyard fleet backup"},
		"rollback": {env + "rollback ENV", "for a channel: forgeyard release rollback PROJECT/CHANNEL"},
		"restore":  {env + "restore ENV", "for a lost server: forgeyard fleet restore FILE"},
		"undo":     {meant: env + "undo ENV"},
		"restart":  {meant: env + "restart ENV"},
		"stop":     {meant: env + "stop ENV"},
		"exec":     {meant: env + "exec ENV -- COMMAND"},

		"deploy": {meant: "to deploy an image or files: forgeyard ship ENV; " +
			"to deploy a release: forgeyard env deploy ENV VERSION"},
		"deploy status":   {meant: env + "status ENV"},
		"deploy list":     {meant: env + "history ENV"},
		"deploy rollback": {meant: env + "rollback ENV"},
		"run":             {env + "exec ENV -- COMMAND", "for a job on an agent: forgeyard run exec -- COMMAND"},
		"run exec":        {meant: env + "exec ENV -- COMMAND"},
		"run logs":        {meant: env + "logs ENV"},
		"config": {"to see an application's variables: forgeyard env var list ENV; " +
			"to change one: forgeyard env var set ENV NAME=VALUE", "for a daemon: forgeyard config --help"},
		"config show": {meant: env + "var list ENV"},
	}
}

// explainGuess replaces the hint of a usage error if the command line seems to be about an application. It returns any
// other error unchanged.
func explainGuess(ran *cobra.Command, args []string, err error) error {
	if _, isUsage := errors.AsType[*shell.UsageError](err); !isUsage {
		return err
	}
	words, message := ran.Flags().Args(), err.Error()
	if dash := ran.ArgsLenAtDash(); dash >= 0 {
		words = words[:dash]
	}
	path := strings.Fields(ran.CommandPath())[1:]
	isGroup := ran.HasSubCommands()
	if isGroup { // Parsing stops at the first flag that belongs to the command that was meant.
		rest := slices.DeleteFunc(slices.Clone(args), func(arg string) bool {
			return strings.HasPrefix(arg, "-") || slices.Contains(path, arg)
		})
		words = slices.Concat(words, rest)
		message = shell.UnknownCommand(ran, shell.First(words))
	}
	g, isGuess := guesses()[cmp.Or(strings.Join(path, " "), shell.First(words))]
	named := slices.IndexFunc(words, func(word string) bool { return service.CheckName(word) == nil })
	if isGuess && named >= 0 {
		version := cmp.Or(shell.First(ran.Flags().Args()[min(named+1, ran.Flags().NArg()):]), "VERSION")
		hint := strings.NewReplacer("ENV", words[named], "VERSION", version).Replace(g.meant)
		return shell.Usagef(hint, "%s", message)
	}
	isMisspelt := ran.HasParent() && (len(words) == 0 || len(ran.SuggestionsFor(words[0])) > 0)
	if !isGuess || !isGroup || isMisspelt {
		return err
	}
	return shell.Usagef(strings.TrimSuffix(g.meant+"; "+g.other, "; "), "%s", message)
}
