# This is the start of every script for PostgreSQL. They need only psql, pg_dump, pg_restore and a POSIX shell with its tools.
#
# A dump has these files:
#   db.dump             the database that the image creates; the recipes up to 0.10.0 wrote only this
#   databases/OID.dump  each further database
#   *.dump.tables       the tables of that database, at the moment of its dump
#   roles.sql           the roles, without passwords
#   passwords           their hashes
#   settings            the settings of ALTER SYSTEM; dumps before 0.12.0 lack them
#   contents            a line "FILE NAME" for each database; it is written last
dir=$1
export PGCLIENTENCODING=UTF8 PGCONNECT_TIMEOUT=20
if [ "${external:-}" = true ]; then
	overrides=${PGOPTIONS:-}
else
	export PGUSER="${POSTGRES_USER:-postgres}"
	export PGDATABASE="${POSTGRES_DB:-$PGUSER}"
	[ -z "${POSTGRES_PASSWORD:-}" ] || export PGPASSWORD="$POSTGRES_PASSWORD"
	overrides='-c role=none -c lc_messages=C'
fi
# Override what ALTER DATABASE or ALTER ROLE may have set for the application.
overrides="$overrides -c client_min_messages=warning -c standard_conforming_strings=on \
-c statement_timeout=0 -c lock_timeout=0 -c idle_in_transaction_session_timeout=0 -c default_transaction_read_only=off"
export PGOPTIONS="$overrides -c search_path=pg_catalog"

fail() { echo "error: $*" >&2; exit 1; }
sql() { psql -XAtqw -v ON_ERROR_STOP=1 "$@"; }

# in_database NAME COMMAND... names the database by a variable, because -d would read a name with = as a connection string.
in_database() (
	PGDATABASE=$1
	shift
	"$@"
)

# in_each_database COMMAND runs a command in each database that may have data.
in_each_database() {
	names=$(in_database template1 sql -c "SELECT datname FROM pg_database
		WHERE datallowconn AND datconnlimit <> -2 AND NOT datistemplate")
	while IFS= read -r name; do
		[ -z "$name" ] || in_database "$name" "$1" </dev/null
	done <<END
$names
END
}

list_settings() { in_database template1 sql -c "SELECT pg_read_file('postgresql.auto.conf', 0, 1000000, true)"; }

# await_server waits while the server listens but refuses connections, as it does during a recovery.
await_server() {
	tries=0
	until refusal=$(in_database template1 sql -c 'SELECT' 2>&1); do
		case $refusal in
		*'the database system is'*) sleep 1 ;;
		*) [ $((tries += 1)) -le 10 ] && sleep 1 || fail "$refusal" ;;
		esac
	done
}

# An extension's tables are left out, because another version of it may have others.
tables="SELECT format('%I.%I', nspname, relname) FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
	WHERE relkind IN ('r', 'p', 'm', 'f') AND nspname !~ '^pg_' AND nspname <> 'information_schema'
	AND NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = ('pg_class'::regclass, c.oid, 'e'))"

# A database with the encoding SQL_ASCII may have names that are not UTF-8. This statement lets a session list them.
accept_any_name="SELECT count(set_config('client_encoding', 'SQL_ASCII', false))
	WHERE getdatabaseencoding() IN ('SQL_ASCII', 'MULE_INTERNAL') \\gset"

read_secret='\set secret `printf %s "${POSTGRES_PASSWORD:-}"`'

# list_passwords prints a row for each role, and one for each expiry date.
# The row "secret" lets a restore tell whether POSTGRES_PASSWORD has changed since.
# The row "new" marks a server that has never had data, so that the roles which it lacks have not been dropped.
list_passwords() {
	sql <<END
$read_secret
COPY (
	SELECT 'role', rolname::text, rolpassword, rolcanlogin FROM pg_authid WHERE rolname !~ '^pg_'
	UNION ALL SELECT 'expiry', rolname::text, to_json(rolvaliduntil) #>> '{}', NULL FROM pg_authid WHERE rolvaliduntil IS NOT NULL
	UNION ALL SELECT 'secret', salt, encode(sha256(convert_to(salt || :'secret', 'UTF8')), 'hex'), NULL FROM md5(random()::text) salt
	UNION ALL SELECT 'new', '', NULL, NULL WHERE NOT EXISTS ($tables)
		AND NOT EXISTS (SELECT FROM pg_database WHERE datname NOT IN ('template0', 'template1', 'postgres', current_database()))
) TO STDOUT;
END
}

# is_of_elsewhere reports whether the dump is of a database elsewhere. A load gives that the name of the image's own.
is_of_elsewhere() { [ -e "$dir/database.sql" ]; }

# has_contents reports whether the list belongs to db.dump. It does not if the service went back to an older dump command.
has_contents() { [ -e "$dir/contents" ] && ! [ "$dir/db.dump" -nt "$dir/contents" ]; }

# dump_database FILE lists the tables in the transaction that pg_dump sees, so that a migration cannot come between the two.
# psql ignores the exit status of pg_dump, so the list gets its name only after a success.
# pg_dump keeps the database's own encoding. Its errors are cut, because one may quote the names of all tables.
dump_database() {
	export DUMP="$1"
	sql <<END || return
SELECT count(set_config(name, '0', false)) FROM pg_settings WHERE name = 'transaction_timeout' \\gset
$accept_any_name
BEGIN ISOLATION LEVEL REPEATABLE READ;
SELECT pg_export_snapshot() AS snapshot \\gset
\\setenv SNAPSHOT :snapshot
\\set list \`printf %s "\$DUMP.new"\`
$tables \\g :list
\\setenv PGCLIENTENCODING
\\! { pg_dump -w -Fc -Z0 --snapshot="\$SNAPSHOT" -f "\$DUMP" </dev/null && mv "\$DUMP.new" "\$DUMP.tables"; } 2>&1 \
	| cut -c1-300 >&2
COMMIT;
END
	[ -e "$DUMP.tables" ]
}

# list_sequences prints the position of each sequence under $key. advance_sequences reads such a list from $positions.
list_sequences() { sql -c "COPY (SELECT $key, last_value FROM pg_sequences WHERE last_value IS NOT NULL) TO STDOUT"; }

# A position beyond a sequence's bounds is left alone, because setting it to its bound would make every insert fail.
advance_sequences() {
	sql <<END
$accept_any_name
CREATE TEMP TABLE positions (key text, value bigint);
COPY positions FROM STDIN;
$positions
\\.
CREATE TEMP VIEW known AS
	SELECT format('%I.%I', schemaname, sequencename) AS name, value, value BETWEEN min_value AND max_value AS fits,
		CASE WHEN increment_by > 0 THEN '>=' ELSE '<=' END AS beyond
	FROM pg_sequences JOIN positions ON key = $key;
SELECT 'these sequences were beyond their restored bounds, so they give out discarded numbers again: '
	|| string_agg(name, ', ' ORDER BY name) FROM known WHERE NOT fits HAVING count(*) > 0;
\\o /dev/null
SELECT format('SELECT setval(%L, %s) FROM %s WHERE %2\$s %4\$s last_value', name, value, name, beyond)
	FROM known WHERE fits \\gexec
END
}

