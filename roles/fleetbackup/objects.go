// This file decides which database objects belong to the fleet: those of the PostgreSQL role that owns the schema forge.
// The owner may be unable to read what a provider or an administrator has added, and a new server may be unable to create it.
//
// A migration that ran under another login has left that login as the owner of its objects, and of its table of versions.
// What such a migrator owns in the schemas forge and coordination is the fleet's too.

package fleetbackup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
)

const foreignObjectsSQL = `
WITH fleet AS (SELECT nspowner AS owner FROM pg_namespace WHERE nspname = 'forge'),
     migrators AS (SELECT relowner FROM pg_class WHERE relnamespace = 'coordination'::regnamespace AND relname ~ '^schema_version')
SELECT ARRAY(
  SELECT format('--exclude-schema=%I', nspname) FROM pg_namespace, fleet WHERE nspowner <> owner AND nspname !~ '^(pg_|public$|information_schema$)'
  UNION ALL
  SELECT format('--exclude-table=%I.%I', nspname, relname) FROM pg_class JOIN pg_namespace n ON n.oid = relnamespace, fleet
   WHERE relowner <> owner AND relkind IN ('r', 'p', 'v', 'm', 'S', 'f') AND (nspowner = owner OR nspname = 'public')
     AND NOT (nspname IN ('forge', 'coordination') AND relowner IN (TABLE migrators)))`

// foreignObjects returns the pg_dump options that exclude objects owned by other PostgreSQL users.
func (s *service) foreignObjects(ctx context.Context) (options []string, err error) {
	err = s.host.Store.QueryRow(ctx, foreignObjectsSQL).Scan(&options)
	return withoutServerObjects(options), err
}

// withoutServerObjects adds the pg_dump options that exclude what belongs to the server.
func withoutServerObjects(options []string) []string {
	// Naming only plpgsql, which every database has, makes pg_dump omit all other extensions and their configuration tables.
	return append(options, "--extension=plpgsql", "--no-blobs", "--no-publications", "--no-subscriptions")
}

// These match lines of pg_restore --list, which end with the object's owner.
var (
	forgeEntry     = regexp.MustCompile(`(?m)^\d+; \d+ \d+ SCHEMA - forge( .+\n)`)
	versionsEntry  = regexp.MustCompile(`(?m)^\d+; \d+ \d+ TABLE coordination schema_version\w*( .+\n)`)
	ownSchemaEntry = regexp.MustCompile(`^\d+; \d+ \d+ [A-Z ]+ (forge|coordination) `)
	grantEntry     = regexp.MustCompile(`^\d+; \d+ \d+ (DEFAULT )?ACL `)
	serverEntry    = regexp.MustCompile(`^\d+; \d+ \d+ (EXTENSION|EVENT TRIGGER|PUBLICATION|SUBSCRIPTION) `)
)

// ownEntries filters the table of contents of a PostgreSQL dump down to the fleet's own objects and
// grants. Before Forgeyard 0.8.0, dumps included the objects of all database roles.
func ownEntries(contents string) (objects, grants []byte, err error) {
	owner := forgeEntry.FindStringSubmatch(contents)
	if owner == nil {
		return nil, nil, errors.New("pg_restore cannot find the schema `forge` in the dump")
	}
	migrators := versionsEntry.FindAllStringSubmatch(contents, -1)
	for entry := range strings.Lines(contents) {
		ownedBy := func(match []string) bool { return strings.HasSuffix(entry, match[1]) }
		own := ownedBy(owner) || ownSchemaEntry.MatchString(entry) && slices.ContainsFunc(migrators, ownedBy)
		switch {
		case !own, serverEntry.MatchString(entry):
		case grantEntry.MatchString(entry):
			grants = append(grants, entry...)
		default:
			objects = append(objects, entry...)
		}
	}
	return objects, grants, nil
}

var (
	grantStatement = regexp.MustCompile(`(?m)^(GRANT|REVOKE|ALTER DEFAULT PRIVILEGES) .*;$`)
	forOldOwner    = regexp.MustCompile(` FOR ROLE ("[^"]*"|\S+)`)
)

// tolerantGrants rewrites a script of pg_restore so that it skips grants to roles that the new server lacks, such as a monitoring role.
func tolerantGrants(script string) string {
	var sql strings.Builder
	for _, statement := range grantStatement.FindAllString(script, -1) {
		fmt.Fprintf(&sql, "DO $grant$ BEGIN %s EXCEPTION WHEN undefined_object THEN NULL; END $grant$;\n", forOldOwner.ReplaceAllString(statement, ""))
	}
	return sql.String()
}

// load restores the fleet's database objects from a dump in one transaction, unless exist is true. It returns the dump's GRANT statements.
func (t clientTools) load(ctx context.Context, dsn, dump string, exist bool) (grants string, err error) {
	var contents, script strings.Builder
	if err := t.run(ctx, dsn, nil, &contents, "pg_restore", "--list", dump); err != nil {
		return "", err
	}
	objectEntries, grantEntries, err := ownEntries(contents.String())
	if err != nil {
		return "", err
	}
	restore := func(entries []byte, args ...string) error {
		list := dump + ".list"
		if err := os.WriteFile(list, entries, 0o600); err != nil {
			return err
		}
		return t.run(ctx, dsn, nil, &script, "pg_restore", append(args, "--no-owner", "--no-tablespaces", "--no-password", "-L", list, dump)...)
	}
	if !exist {
		// An empty --dbname makes pg_restore use PGDATABASE.
		if err := restore(objectEntries, "--dbname=", "--single-transaction"); err != nil {
			return "", err
		}
	}
	err = restore(grantEntries, "--file=-")
	return tolerantGrants(script.String()), err
}
