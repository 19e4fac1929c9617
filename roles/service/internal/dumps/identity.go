// This file defines the id in the comment of a database elsewhere, and the commands that read, write and enforce it.

package dumps

import (
	"encoding/json"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster/config/pgurl"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Owner says whose a database is.
type Owner struct {
	Environment, Fleet string
	Generation         uint64
}

// ID is one line of the database's comment, beside the user's own text. The line is a stored format:
//
//	forgeyard-id: ENVIRONMENT FLEET GENERATION [RESTORE SECONDS MARK...]
//
// A fleet that is recovered from an older backup learns from it what has happened to the database since.
type ID struct {
	Owner
	// Restore is the last rollout that has replaced the database, or "". Contents then has the time and the
	// migrations of its snapshot, or of the last backup that has found other migrations.
	Restore  string
	Contents model.Snapshot
}

func (o Owner) prefix() string {
	return fmt.Sprintf("forgeyard-id: %s %s %d", o.Environment, o.Fleet, o.Generation)
}

// String returns the line.
func (id ID) String() string {
	if id.Restore == "" {
		return id.prefix()
	}
	fields := []string{id.prefix(), id.Restore, strconv.FormatInt(id.Contents.Time.Unix(), 10)}
	return strings.Join(append(fields, strings.Fields(id.Contents.Migrations)...), " ")
}

// ParseID reads a line. It returns the zero ID for one that is missing, or that somebody has cut.
func ParseID(line string) (id ID) {
	if _, err := fmt.Sscanf(line, "forgeyard-id: %s %s %d", &id.Environment, &id.Fleet, &id.Generation); err != nil {
		return ID{}
	}
	if fields := strings.Fields(line); len(fields) >= 6 {
		seconds, _ := strconv.ParseInt(fields[5], 10, 64) // Without a time, the marks alone decide.
		id.Restore = fields[4]
		id.Contents = model.Snapshot{Time: time.Unix(seconds, 0).UTC(), Migrations: strings.Join(fields[6:], " ")}
	}
	return id
}

// stampSQL writes the id into the comment of the database :"ours".
const stampSQL = "\\set id `printf %s \"$IDENTITY\"`\n" + `
SELECT format('COMMENT ON DATABASE %I IS %L', datname, concat_ws(E'\n', nullif(btrim(
		regexp_replace(shobj_description(oid, 'pg_database'), '(?n)^forgeyard-id: .*$', '', 'g'), E'\n'), ''), :'id'))
	FROM pg_database WHERE datname = :'ours' \gexec`

// fenceSQL fails if the database with the OID :old has the id of another owner. After a rename in the same
// transaction, nobody can change that id any more.
const fenceSQL = "\\set owner `printf %s \"$OWNER\"`\n" + `
SELECT 'DO $$ BEGIN RAISE ''another fleet, or another generation of this one, has taken the database over''; END $$'
	FROM substring(shobj_description(:old, 'pg_database') FROM '(?n)^forgeyard-id: .*$') id
	WHERE NOT starts_with(id || ' ', :'owner' || ' ') \gexec`

// As returns the database with the id that [Database.Stamp] and [Database.Switch] write. The switch then refuses to
// replace a database that has another owner.
func (d Database) As(id ID) Database {
	d.env = maps.Clone(d.env)
	d.env["IDENTITY"], d.env["OWNER"], d.env["STAMP"], d.env["FENCE"] = id.String(), id.prefix(), stampSQL, fenceSQL
	return d
}

// Stamp returns the command that writes the id of [Database.As] in the place of a line that was inspected.
func (d Database) Stamp(inspected string) []string { return d.command("identity", "stamp", inspected) }

// Instance identifies one database of a server since that has last started. It is zero for a missing database.
type Instance struct {
	Started string
	OID     uint32
	Standby bool
}

// Inspection is what [Database.Inspect] finds.
type Inspection struct {
	Server             Instance
	ID                 string // the line, or ""
	HasTables, IsOwner bool
}

// MayStamp reports whether the role can write the database's comment.
func (i Inspection) MayStamp() bool { return i.IsOwner && !i.Server.Standby }

// Inspect returns the command that prints an [Inspection]. [ReadAnswer] reads its output.
func (d Database) Inspect() []string { return d.command("identity", "inspect") }

// Probe returns the command that prints an [Inspection] of an application's database, with only Server and ID.
func (d Database) Probe() []string { return d.command("identity", "probe") }

// ReadAnswer decodes the output of a command.
func ReadAnswer(output []byte) (answer Inspection, err error) {
	if err := json.Unmarshal(output, &answer); err != nil {
		return answer, fmt.Errorf("the server's answer about the database cannot be read: %w", err)
	}
	return answer, nil
}

// Watching returns the database with the logins that [Database.Sessions] looks for. They default to its own.
func (d Database) Watching(logins []string) Database {
	if len(logins) == 0 {
		logins = []string{d.env["PGUSER"]}
	}
	d.env = maps.Clone(d.env)
	d.env["ROLES"] = strings.Join(logins, "\n")
	return d
}

// Sessions returns a command that prints the role and the address of a session, if it sees one within some time.
func (d Database) Sessions(within time.Duration) []string {
	return d.command("identity", "sessions", fmt.Sprint(within.Seconds()))
}

// OpenAsApplication returns the database of an application's URL, for [Database.Probe].
//
// The URL may name files of the application's image. The environment's authority then takes their place.
func OpenAsApplication(s model.Service, x model.External, given pgurl.Parameters) (Database, error) {
	login, authority := pgurl.Parameters{"sslmode": given.Mode()}, ""
	for _, key := range []string{"host", "hostaddr", "port", "dbname", "user", "password", "target_session_attrs"} {
		login[key] = given[key]
	}
	if strings.HasPrefix(given.Mode(), "verify") {
		if authority = x.Authority; authority == "" && !given.TrustsSystem() {
			login["sslmode"] = "require"
		}
	}
	env, err := variables(login, authority)
	if err != nil {
		return Database{}, err
	}
	env["URL_OPTIONS"] = given["options"]
	return Database{service: s, login: given, env: env}, nil
}

// Login returns the parameters of the database's URL.
func (d Database) Login() pgurl.Parameters { return d.login }
