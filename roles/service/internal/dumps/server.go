// This file returns the commands that carry a PostgreSQL server's settings and sequences over a restore.

package dumps

import (
	"strconv"
	"strings"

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

// ContentsFile is the file of a PostgreSQL dump that lists its databases.
const ContentsFile = "contents"

// FileOf returns the file of a dump that has a database, given the text of its ContentsFile.
func FileOf(contents []byte, database string) (file string, found bool) {
	for line := range strings.Lines(string(contents)) {
		if file, name, _ := strings.Cut(strings.TrimSuffix(line, "\n"), " "); name == database {
			return file, true
		}
	}
	return "", false
}

// LoadRows returns a command that reads the dump of a database, and loads the rows of some tables and the positions of
// some sequences of one schema.
func LoadRows(s model.Service, database, schema string, relations []string) []string {
	args := []string{database, "--schema=" + schema}
	for _, name := range relations {
		args = append(args, "--table="+name)
	}
	return command(s, "rows", args...)
}

// SettingsFile is the file of a PostgreSQL dump that has the output of [ListSettings].
const SettingsFile = "settings"

// ListSettings returns a command that prints a running server's file of the settings of ALTER SYSTEM. Its comments
// have the other configuration files of the data directory.
func ListSettings() []string { return command(anyServer, "settings", "list") }

// Scope says which settings a restored server gets.
type Scope string

// These are the scopes. A server that has loaded a dump keeps the files that its image has made.
const (
	OnlyAlterSystem Scope = "alter-system"
	WithFiles       Scope = "files" // also postgresql.conf, pg_hba.conf and pg_ident.conf, of the same major version
)

// WriteSettings returns a command that replaces the settings for the server's next start. It reads them from its
// standard input if given is true, and else from the dump. It prints the argument of [ResetSettings] if there are any.
func WriteSettings(s model.Service, given bool, scope Scope) []string {
	return command(s, "settings", "write", strconv.FormatBool(given), string(scope))
}

// ReloadSettings is like WriteSettings for a server that goes on running, and prints warnings instead. It only names
// the settings of a dump, because nothing has shown that the server starts with them.
func ReloadSettings(s model.Service, given bool) []string {
	return command(s, "settings", "reload", strconv.FormatBool(given))
}

// ResetSettings returns a command that takes back what [WriteSettings] has given a stopped server, and names that.
func ResetSettings(s model.Service, file string) []string {
	return command(s, "settings", "reset", file)
}

// ListSequences returns a command that ends a server's connections, and prints the positions of its sequences.
func ListSequences() []string { return command(anyServer, "sequences", "list") }

// AdvanceSequences returns a command that reads the output of ListSequences, and moves each sequence of a restored
// server forward to its position there. It prints warnings.
func AdvanceSequences(s model.Service) []string { return command(s, "sequences", "advance") }
