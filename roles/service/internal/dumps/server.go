// This file returns the commands that carry a PostgreSQL server's settings and sequences over a restore.

package dumps

import (
	"strconv"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

// anyServer stands for a running server in commands that read no dump. Its version may have had a dump of its own.
var anyServer = model.Service{Backup: model.BackupSteps{Kind: model.BackupPostgres}}

// Analyze returns the commands that gather the statistics of a server that has just loaded a dump, which has none.
func Analyze(s model.Service) [][]string {
	if s.Backup.Kind != model.BackupPostgres {
		return nil
	}
	return [][]string{command(s, "analyze")}
}

// AwaitReplay returns a command that waits until the server with a system identifier has replayed its log. It prints
// warnings.
func AwaitReplay(s model.Service, system string) []string { return command(s, "replay", system) }

// ListSettings returns a command that prints a running server's file of the settings of ALTER SYSTEM.
func ListSettings() []string { return command(anyServer, "settings", "list") }

// WriteSettings returns a command that replaces those settings for the server's next start. It reads them from its
// standard input if given is true, and else from the dump. It prints the path of their file if there are any.
func WriteSettings(s model.Service, given bool) []string {
	return command(s, "settings", "write", strconv.FormatBool(given))
}

// ReloadSettings is like WriteSettings for a server that goes on running, and prints warnings instead. It only names
// the settings of a dump, because nothing has shown that the server starts with them.
func ReloadSettings(s model.Service, given bool) []string {
	return command(s, "settings", "reload", strconv.FormatBool(given))
}

// ResetSettings returns a command that empties the file of a stopped server's settings, and prints their names.
func ResetSettings(s model.Service, file string) []string {
	return command(s, "settings", "reset", file)
}

// ListSequences returns a command that ends a server's connections, and prints the positions of its sequences.
func ListSequences() []string { return command(anyServer, "sequences", "list") }

// AdvanceSequences returns a command that reads the output of ListSequences, and moves each sequence of a restored
// server forward to its position there. It prints warnings.
func AdvanceSequences(s model.Service) []string { return command(s, "sequences", "advance") }
