// This file returns the commands that dump and restore one database of a server elsewhere.

package dumps

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"net/url"
	"path"
	"strconv"
	"strings"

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
	env     map[string]string
}

// parameters maps the parameters of a URL to libpq's variables. Others belong to some driver, and are ignored.
var parameters = map[string]string{
	"host": "PGHOST", "hostaddr": "PGHOSTADDR", "port": "PGPORT", "dbname": "PGDATABASE", "user": "PGUSER",
	"password": "PGPASSWORD", "channel_binding": "PGCHANNELBINDING", "connect_timeout": "PGCONNECT_TIMEOUT",
	"options": "PGOPTIONS", "sslmode": "PGSSLMODE", "sslnegotiation": "PGSSLNEGOTIATION", "sslcert": "PGSSLCERT",
	"sslkey": "PGSSLKEY", "sslrootcert": "PGSSLROOTCERT", "sslcrl": "PGSSLCRL", "sslsni": "PGSSLSNI",
	"ssl_min_protocol_version": "PGSSLMINPROTOCOLVERSION", "require_auth": "PGREQUIREAUTH",
	"gssencmode": "PGGSSENCMODE", "target_session_attrs": "PGTARGETSESSIONATTRS",
}

// errURL never quotes the URL, because that has a password.
var errURL = errors.New("it is not a URL like postgres://ROLE:PASSWORD@HOST:PORT/DATABASE, " +
	"in which characters such as @, / and % in the password are percent-encoded")

// Open returns the database that a URL names. The URL is split into variables, because libpq accepts a whole one only
// as an argument, which every process could read.
func Open(s model.Service, x model.External, address string) (Database, error) {
	env, err := parseURL(strings.TrimSpace(address))
	if err != nil {
		return Database{}, fmt.Errorf("the secret %s cannot be used: %w", x.URLSecret, err)
	}
	// Linux limits each variable to 128 KiB, and a provider's bundle is larger.
	const partSize = 100 << 10
	for i, rest := 1, x.Authority; rest != ""; i++ {
		n := min(len(rest), partSize)
		env["AUTHORITY_"+strconv.Itoa(i)], rest = rest[:n], rest[n:]
	}
	env["STEM"] = stem(env["PGDATABASE"])
	return Database{service: s, env: env}, nil
}

// parseURL does not use net/url for the whole URL, because libpq accepts a list of hosts with ports.
func parseURL(address string) (map[string]string, error) {
	scheme, rest, _ := strings.Cut(address, "://")
	if scheme != "postgres" && scheme != "postgresql" {
		return nil, errURL
	}
	login := ""
	if at := strings.IndexAny(rest, "@/"); at >= 0 && rest[at] == '@' {
		login, rest = rest[:at], rest[at+1:]
	}
	rest, query, _ := strings.Cut(rest, "?")
	servers, name, _ := strings.Cut(rest, "/")
	user, password, _ := strings.Cut(login, ":")
	var hosts, ports []string
	for server := range strings.SplitSeq(servers, ",") {
		host, port := server, ""
		if colon := strings.LastIndex(server, ":"); colon > strings.LastIndex(server, "]") {
			host, port = server[:colon], server[colon+1:]
		}
		if strings.Contains(host+name, "@") || strings.Trim(port, "0123456789") != "" {
			return nil, errURL
		}
		hosts, ports = append(hosts, strings.Trim(host, "[]")), append(ports, port)
	}
	env := map[string]string{
		"PGHOST": strings.Join(hosts, ","), "PGPORT": strings.Join(ports, ","),
		"PGDATABASE": name, "PGUSER": user, "PGPASSWORD": password,
	}
	for pair := range strings.SplitSeq(query, "&") {
		key, value, _ := strings.Cut(pair, "=")
		if variable, known := parameters[key]; known {
			env[variable] = value
		} else if pair == "ssl=true" && env["PGSSLMODE"] == "" {
			env["PGSSLMODE"] = "require"
		}
	}
	for variable, escaped := range env {
		value, err := url.PathUnescape(escaped)
		if err != nil || strings.ContainsAny(value, "\x00\n") {
			return nil, errURL
		}
		env[variable] = value
	}
	if env["PGHOST"] == "" || env["PGUSER"] == "" {
		return nil, errURL
	}
	if env["PGDATABASE"] == "" {
		env["PGDATABASE"] = env["PGUSER"]
	}
	return env, nil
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
	var text []byte
	for _, part := range []string{"postgres", "external", "external-" + name} {
		script, _ := scripts.ReadFile("scripts/" + part + ".sh") // The files are embedded.
		text = append(text, script...)
	}
	dir := path.Clean(d.service.Volumes[model.DumpsVolume])
	return append([]string{"/bin/sh", "-ec", "external=true\n" + string(text), name, dir}, args...)
}

// Dump returns the command that dumps the database in the format of backup: postgres.
func (d Database) Dump() []string { return d.command("dump") }

// DumpSurvivor is like Dump, but fails if the database has no tables.
func (d Database) DumpSurvivor() []string { return d.command("dump", d.env["PGDATABASE"], "survivor") }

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

// Switch returns the command that ends the connections, and renames both databases. [ReadSwitched] reads its output.
func (d Database) Switch(step wire.RestoreStep) []string { return d.switchCommand("switch", step) }

// Drop returns the command that deletes the second database, unless that has the application's name by now.
// [ReadSwitched] reads its output.
func (d Database) Drop(step wire.RestoreStep) []string { return d.switchCommand("drop", step) }

func (d Database) switchCommand(action string, step wire.RestoreStep) []string {
	return d.command("switch", action, strconv.FormatBool(step.IfEmpty),
		fmt.Sprint(step.Loaded.Old), fmt.Sprint(step.Loaded.New), d.Aside(step.Rollout))
}

// splitResult splits a command's output into its warnings and its last line.
func splitResult(output []byte) (warning, result string) {
	lines := strings.FieldsFunc(string(output), func(r rune) bool { return r == '\n' })
	if len(lines) == 0 {
		return "", ""
	}
	return strings.Join(lines[:len(lines)-1], "; "), lines[len(lines)-1]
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
