// This file returns the commands that dump and restore one database of a server elsewhere.

package dumps

import (
	"crypto/sha256"
	"fmt"
	"path"
	"strconv"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/config/pgurl"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// These are the exit codes of a Database's commands that say more than that the command has failed.
const (
	ExitInterrupted = 75 // the server cannot be reached, or has restarted or failed over
	ExitSurvived    = 76 // the database has tables, and was to be replaced only without any
)

// Database is a database elsewhere. Its commands need the variables of [Database.Env].
type Database struct {
	service model.Service
	login   pgurl.Parameters
	env     map[string]string
}

// Open returns the database that a URL names.
func Open(s model.Service, x model.External, address string) (Database, error) {
	login, err := pgurl.Parse(address)
	var env map[string]string
	if err == nil {
		env, err = variables(login, x.Authority)
	}
	if err != nil {
		return Database{}, fmt.Errorf("the secret %s cannot be used: %w", x.URLSecret, err)
	}
	if x.Disk != "" {
		env["OWN_SERVER"] = "true"
	}
	return Database{service: s, login: login, env: env}, nil
}

// stem returns the start of the names of the databases that a restore creates. PostgreSQL cuts a name at 63 bytes.
func stem(name string) string {
	const longest, kept = 36, 27
	if len(name) <= longest {
		return name
	}
	return fmt.Sprintf("%s_%.4x", strings.ToValidUTF8(name[:kept], ""), sha256.Sum256([]byte(name)))
}

// Env returns the variables with which the commands reach the database. They hold its password.
func (d Database) Env() map[string]string { return d.env }

// Aside returns the name that a restore gives to the database that it replaces.
func (d Database) Aside(rollout string) string {
	return d.env["STEM"] + "_before_" + strings.ToLower(rollout[max(0, len(rollout)-8):])
}

func (d Database) command(name string, args ...string) []string {
	dir := path.Clean(d.service.Volumes[model.DumpsVolume])
	return append([]string{"/bin/sh", "-ec", externalScript(name), name, dir}, args...)
}

func externalScript(name string) string { return Loader() + join("external", "external-"+name) }

// Dump returns the command that dumps the database in the format of backup: postgres.
func (d Database) Dump() []string { return d.command("dump") }

// DumpAside is like Dump for the database that a restore has replaced.
func (d Database) DumpAside(rollout string) []string { return d.command("dump", d.Aside(rollout)) }

// Check returns a command that fails if a restore could not succeed. It changes nothing.
func (d Database) Check(ifEmpty bool) []string {
	return d.command("load", "check", strconv.FormatBool(ifEmpty))
}

// Load returns the command that loads the downloaded dump into a second database. [ReadLoaded] reads its output.
func (d Database) Load(ifEmpty bool) []string {
	return d.command("load", "load", strconv.FormatBool(ifEmpty), strconv.Itoa(jobs(d.service)))
}

// Rehearse returns the command that restores the present database without its rows, and drops the result. It fails
// with everything that an administrator must do before a restore. [ReadRehearsed] reads its output.
func (d Database) Rehearse() []string { return d.command("load", "rehearse", "false") }

// LoadAsStandIn is like [Load] for the drill of a database elsewhere. The new server gets the roles of a [Rehearsal]
// from the command's standard input, and runs [Database.Load] as the role of the URL.
func LoadAsStandIn(rev model.Revision, snapshot model.Snapshot) []string {
	return append(Load(rev, snapshot), externalScript("load"))
}

// Switch returns the command that ends the connections, and renames both databases. [ReadSwitched] reads its output.
func (d Database) Switch(step wire.RestoreStep) []string { return d.switchCommand("switch", step) }

// Drop returns the command that deletes the second database, unless that has the application's name by now.
// [ReadSwitched] reads its output.
func (d Database) Drop(step wire.RestoreStep) []string { return d.switchCommand("drop", step) }

// DropAside returns the command that deletes the database that a restore has replaced, if that still exists.
func (d Database) DropAside(rollout string) []string {
	return d.switchCommand("expire", wire.RestoreStep{Rollout: rollout})
}

func (d Database) switchCommand(action string, step wire.RestoreStep) []string {
	return d.command("switch", action, strconv.FormatBool(step.IfEmpty),
		fmt.Sprint(step.Loaded.Old), fmt.Sprint(step.Loaded.New), d.Aside(step.Rollout))
}

// splitLines splits a command's output into its warnings and its last line.
func splitLines(output []byte) (warnings []string, result string) {
	lines := strings.FieldsFunc(string(output), func(r rune) bool { return r == '\n' })
	if len(lines) == 0 {
		return nil, ""
	}
	return lines[:len(lines)-1], lines[len(lines)-1]
}

// splitResult is like splitLines, but joins the warnings. It counts those for which a report has no room.
func splitResult(output []byte) (warning, result string) {
	const room = 900
	warnings, result := splitLines(output)
	n := len(warnings)
	for n > 0 && len(strings.Join(warnings[:n], "; ")) > room {
		n--
	}
	if more := len(warnings) - n; more > 0 {
		warnings = append(warnings[:n], fmt.Sprintf("env logs has further warnings (%d)", more))
	}
	return strings.Join(warnings, "; "), result
}

// Rehearsal is what [Database.Rehearse] has found.
type Rehearsal struct {
	Warnings []string
	// Roles describes the server's roles and their memberships, without passwords.
	Roles []byte
}

// ReadRehearsed reads the output of [Database.Rehearse].
func ReadRehearsed(output []byte) Rehearsal {
	warnings, roles := splitLines(output)
	return Rehearsal{Warnings: warnings, Roles: []byte(roles)}
}

// ReadSize returns the bytes that a database takes on its server, from the output of [Database.Dump], or 0.
func ReadSize(output []string) (bytes int64) {
	for _, line := range output {
		if _, err := fmt.Sscanf(line, "== bytes on the server: %d", &bytes); err == nil {
			break
		}
	}
	return bytes
}

// ReadLoaded returns the OIDs and the warnings in the output of [Database.Load].
func ReadLoaded(output []byte) (loaded wire.Databases, warning string, err error) {
	warning, result := splitResult(output)
	if _, err := fmt.Sscanf(result, "%d %d", &loaded.Old, &loaded.New); err != nil {
		return loaded, "", fmt.Errorf("the load has not named its databases: %w", err)
	}
	return loaded, warning, nil
}

// ReadSwitched reports whether the restored database has the application's name, and returns the warnings.
func ReadSwitched(output []byte) (switched bool, warning string, err error) {
	warning, result := splitResult(output)
	switched, err = strconv.ParseBool(result)
	return switched, warning, err
}
