// Package dumps returns the commands that dump, load and check a service's data. They are the service's own, or those that
// a word such as `backup: postgres` stands for.
//
// A word is expanded when its command runs, and not when its file is read. So an upgrade of the keeper changes the
// commands of existing revisions, and every later script must load what an earlier one has dumped.
package dumps

import (
	"embed"
	"path"
	"runtime"
	"strconv"

	"github.com/forgeyard/forgeyard/roles/service/internal/pipes"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

//go:embed scripts
var scripts embed.FS

// PasswordsFile is the file of a PostgreSQL dump that lists the passwords, in the format of [ListPasswords].
const PasswordsFile = "passwords"

// ExternalFile is a file that a PostgreSQL dump has only if it is of a database elsewhere.
const ExternalFile = "database.sql"

// command returns a command that runs one of the scripts of a service's kind. Its first argument is the folder of the dump.
func command(s model.Service, name string, args ...string) []string {
	kind := string(s.Backup.Kind)
	parts := []string{kind}
	if s.Backup.Kind == model.BackupPostgres {
		parts = append(parts, "postgres-server", "postgres-standin")
	}
	script := join(append(parts, kind+"-"+name)...)
	return append([]string{"/bin/sh", "-ec", script, name, path.Clean(s.Volumes[model.DumpsVolume])}, args...)
}

// join returns the text of some scripts.
func join(names ...string) (text string) {
	for _, name := range names {
		script, _ := scripts.ReadFile("scripts/" + name + ".sh") // The files are embedded.
		text += string(script)
	}
	return text
}

// Loader returns the start of a script that reaches its server through libpq's variables, with the loader.
func Loader() string { return "external=true\n" + join("postgres") }

func redisSocket(s model.Service) string {
	return path.Join(s.Volumes[model.RedisVolume], "redis.sock")
}

// Dump returns the command that writes a service's dump, or nil.
func Dump(s model.Service) []string {
	switch s.Backup.Kind {
	case model.BackupPostgres:
		return command(s, "dump")
	case model.BackupRedis:
		return command(s, "dump", redisSocket(s))
	}
	return pipes.Strict(s.Backup.Dump)
}

// Files returns what the dump of a service's kind writes into model.DumpsVolume, apart from the small PasswordsFile.
// It returns nil for a service's own dump command, whose files cannot be told from the service's data.
func Files(s model.Service) []string {
	switch s.Backup.Kind {
	case model.BackupPostgres:
		return []string{
			"contents", "contents.new", "databases", "db.dump", "db.dump.new", "db.dump.tables", "roles.sql",
			"settings", "database.options", "rights", ExternalFile,
		}
	case model.BackupRedis:
		return []string{"dump.rdb"}
	}
	return nil
}

// Load returns the command that loads the dump of a snapshot into a new server of a revision, or nil.
func Load(rev model.Revision, snapshot model.Snapshot) []string {
	s, otherVersion := rev.Service, ""
	if snapshot.Version != rev.Version { // That version may have had a dump command of its own.
		otherVersion = snapshot.Version
	}
	switch s.Backup.Kind {
	case model.BackupPostgres:
		return command(s, "load", otherVersion, strconv.Itoa(jobs(s)))
	case model.BackupRedis:
		return command(s, "load", redisSocket(s), otherVersion)
	}
	return pipes.Strict(s.Backup.Load)
}

// jobs returns how many connections load a dump at once. Each may take 64 MB of the server's memory for an index.
func jobs(s model.Service) int {
	const most, memoryForEach = 4, 256 << 20
	n := min(runtime.NumCPU(), most)
	if limit := s.AllLimits().Memory.Bytes(); limit > 0 {
		n = min(n, max(1, int(limit/memoryForEach)))
	}
	return n
}

// Checks returns the commands that verify restored data: that of the service's kind, and then the service's own.
func Checks(s model.Service, snapshot model.Snapshot) (commands [][]string) {
	switch {
	case s.Backup.Kind == model.BackupPostgres:
		commands = append(commands, command(s, "check", strconv.FormatBool(snapshot.Dump)))
	case s.Backup.Kind == model.BackupRedis:
		commands = append(commands, command(s, "check", redisSocket(s)))
	}
	if len(s.Backup.Check) > 0 {
		commands = append(commands, pipes.Strict(s.Backup.Check))
	}
	return commands
}

// HasPasswords reports whether a service's data holds its passwords, so that a restore would bring back old ones.
func HasPasswords(s model.Service) bool { return s.Backup.Kind == model.BackupPostgres }

// ListPasswords returns a command that prints the hashes of a running server's passwords. HasPasswords must be true for s.
func ListPasswords(s model.Service) []string { return command(s, "list") }

// Source says where the passwords of a restored server come from.
type Source string

// These are the sources of passwords.
const (
	FromServer   Source = "server"   // the server that the restore replaces
	FromSnapshot Source = "snapshot" // the newest dump, because no server could be asked
	FromSecret   Source = "secret"   // only the environment's secret, because the data is another environment's
)

// SetPasswords returns a command that sets the passwords of a restored server. It reads the source's list from its standard
// input, which is empty if the restored snapshot is the newest. It prints warnings on its standard output.
// It deletes the dump of another environment.
func SetPasswords(s model.Service, from Source, snapshot model.Snapshot) []string {
	args := []string{string(from), strconv.FormatBool(snapshot.Dump), PasswordsFile}
	return command(s, "passwords", append(args, Files(s)...)...)
}
