// This file tests the dumps of databases that need more than pg_dump and pg_restore with fixed options.

package dumps

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// copyOf loads a server's dump into a new server, and checks it. It also returns the warnings of the load.
func copyOf(old *server) (*server, []string) {
	s := newServer(old.t, old.secret).download(old.dump(Dump(old.rev.Service)))
	log := s.run("", Load(s.rev, aDump)...)
	s.run("", SetPasswords(s.rev.Service, FromSnapshot, aDump)...)
	s.run("", Checks(s.rev.Service, aDump)[0]...)
	return s, model.Command{Log: log}.Warnings()
}

func TestPostgresKeepsBytesThatAreNotUTF8(t *testing.T) {
	sample.Long(t)
	old := newServer(t, "first")
	old.sql("postgres", `CREATE DATABASE old TEMPLATE template0 ENCODING SQL_ASCII LOCALE 'C';
		CREATE DATABASE windows TEMPLATE template0 ENCODING WIN1252 LOCALE 'C'`)
	old.sql("old", "CREATE TABLE customers AS SELECT E'M\\xfcller' AS name; CREATE TABLE \"gr\xf6\xdfen\" ()")
	old.sql("windows", "CREATE TABLE customers AS SELECT E'\\x81' AS name; CREATE TABLE \"gr\xf6\xdfen\" ()")
	s, warnings := copyOf(old)
	require.Empty(t, warnings)
	require.Equal(t, "4dfc6c6c6572", s.sql("old", "SELECT encode(textsend(name), 'hex') FROM customers"))
	require.Equal(t, "81", s.sql("windows", "SELECT encode(textsend(name), 'hex') FROM customers"))
}

func TestPostgresLoadsWhatNeedsItsSearchPathOrAnotherOrder(t *testing.T) {
	sample.Long(t)
	old := newServer(t, "first")
	old.sql("postgres", `CREATE ROLE shop; CREATE DATABASE "the shop" OWNER shop;
		ALTER DATABASE "the shop" SET search_path = 'our app', public; COMMENT ON DATABASE "the shop" IS 'ours';
		REVOKE CONNECT ON DATABASE "the shop" FROM PUBLIC`)
	old.sql("the shop", `SET ROLE shop; CREATE SCHEMA "our app";
		CREATE FUNCTION tidy(text) RETURNS text LANGUAGE sql IMMUTABLE AS 'SELECT lower($1)';
		CREATE FUNCTION slug(text) RETURNS text LANGUAGE sql IMMUTABLE AS 'SELECT tidy($1)';
		CREATE TABLE zones (name text PRIMARY KEY); INSERT INTO zones VALUES ('EU');
		CREATE FUNCTION known(text) RETURNS boolean LANGUAGE sql AS 'SELECT $1 IN (SELECT name FROM zones)';
		CREATE DOMAIN price AS int CHECK (VALUE > 0); COMMENT ON CONSTRAINT price_check ON DOMAIN price IS 'in cents';
		CREATE TABLE articles (id serial, name text, slug text GENERATED ALWAYS AS (slug(name)) STORED, cost price,
			zone text REFERENCES zones CHECK (known(zone)));
		COMMENT ON CONSTRAINT articles_zone_check ON articles IS 'it''s known'; CREATE INDEX ON articles (slug(name));
		INSERT INTO articles (name, cost, zone) VALUES ('Tea', 3, 'EU');
		CREATE TABLE events (day int CHECK (day > 0)) PARTITION BY RANGE (day);
		CREATE TABLE early PARTITION OF events (CHECK (day <> 5)) FOR VALUES FROM (1) TO (9);
		INSERT INTO events VALUES (1);
		CREATE TABLE parent (n int CONSTRAINT small CHECK (n < 9));
		CREATE TABLE child (n int CONSTRAINT small CHECK (n < 9)) INHERITS (parent);
		CREATE TABLE notes AS SELECT 'SELECT pg_catalog.set_config(''search_path'', '''', false);' AS note;
		CREATE MATERIALIZED VIEW z_total AS SELECT count(*) FROM articles;
		CREATE FUNCTION total() RETURNS bigint LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT count FROM z_total); END';
		CREATE MATERIALIZED VIEW a_report AS SELECT total(); SELECT lo_from_bytea(0, 'large')`)
	s, warnings := copyOf(old)
	require.Empty(t, warnings)
	require.Equal(t, old.everything(), s.everything())
	require.Equal(t, "tea|1", s.sql("the shop", "SELECT slug, total FROM articles, a_report"))
}

func TestPostgresKeepsRowsThatHaveOutlivedTheirConstraints(t *testing.T) {
	sample.Long(t)
	old := newServer(t, "first")
	old.sql("postgres", `
		CREATE FUNCTION most() RETURNS int LANGUAGE sql AS 'SELECT 9';
		CREATE DOMAIN amount AS int CONSTRAINT few CHECK (VALUE < most()); CREATE TABLE customers (id int PRIMARY KEY);
		CREATE TABLE orders (id int CONSTRAINT sound CHECK (id > 0), size int CONSTRAINT small CHECK (size < most()),
			pieces amount, customer int CONSTRAINT orphan REFERENCES customers);
		SET session_replication_role = replica; INSERT INTO orders VALUES (1, 5, 5, 7);
		CREATE MATERIALIZED VIEW shares AS SELECT 1 / (most() - 2) AS share;
		CREATE OR REPLACE FUNCTION most() RETURNS int LANGUAGE sql AS 'SELECT 2'`)
	s, warnings := copyOf(old)
	require.Len(t, warnings, 4)
	for i, name := range []string{"few", "small", "orphan", "public.shares"} {
		require.Contains(t, warnings[i], " "+name+" ")
	}
	require.Equal(t, "1|5|5|7", s.sql("postgres", "SELECT * FROM orders"))
	require.Equal(t, "few|f\norphan|f\nsmall|f\nsound|t", s.sql("postgres",
		"SELECT conname, convalidated FROM pg_constraint WHERE conname ~ '^(few|orphan|small|sound)$' ORDER BY 1"))

	of010 := newServer(t, "first").download(old.dump([]string{"/bin/sh", "-ec", dumpOf010}))
	require.Len(t, model.Command{Log: of010.run("", Load(s.rev, aDump)...)}.Warnings(), 4)

	old.sql("postgres", "CREATE TABLE zebras AS SELECT generate_series(1, 100000) id")
	cut := newServer(t, "first").download(old.dump([]string{"/bin/sh", "-ec", dumpOf010}))
	require.NoError(t, os.Truncate(filepath.Join(cut.dir, "dumps/db.dump"), 300_000))
	require.Contains(t, cut.fails(Load(s.rev, aDump)), "cannot be loaded")
}

func TestPostgresNamesTheObjectThatCannotBeLoaded(t *testing.T) {
	sample.Long(t)
	old := newServer(t, "first")
	old.sql("postgres", `
		CREATE FUNCTION tidy(text) RETURNS text LANGUAGE sql IMMUTABLE AS 'SELECT $1';
		CREATE TABLE users (name text); CREATE UNIQUE INDEX one_name ON users (tidy(name));
		INSERT INTO users VALUES ('a'), ('A');
		CREATE OR REPLACE FUNCTION tidy(text) RETURNS text LANGUAGE sql IMMUTABLE AS 'SELECT lower($1)'`)
	s := newServer(t, "first").download(old.dump(Dump(old.rev.Service)))
	require.Regexp(t, `(?m)^error: the database postgres cannot be loaded: .*one_name ON public.users`,
		s.fails(Load(s.rev, aDump)))
}

func TestFailedPostgresDumpPrintsItsCauseInAFewLines(t *testing.T) {
	sample.Long(t)
	// The server cannot lock this many tables, and pg_dump's error quotes the statement that names them.
	s := newServer(t, "first", "max_connections=5", "max_locks_per_transaction=10")
	s.sql("postgres", `SELECT format('CREATE TABLE %s%s ()', repeat('t', 40), generate_series(1, 3000)) \gexec`)
	out := s.fails(Dump(s.rev.Service))
	require.Contains(t, out, "max_locks_per_transaction")
	require.Less(t, len(out), 2000)
}
