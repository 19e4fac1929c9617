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
export PGUSER="${POSTGRES_USER:-postgres}" PGCLIENTENCODING=UTF8 PGCONNECT_TIMEOUT=20
export PGDATABASE="${POSTGRES_DB:-$PGUSER}"
[ -z "${POSTGRES_PASSWORD:-}" ] || export PGPASSWORD="$POSTGRES_PASSWORD"
# Override what ALTER DATABASE or ALTER ROLE may have set for the application.
overrides="-c role=none -c lc_messages=C -c client_min_messages=warning -c standard_conforming_strings=on \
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

# has_contents reports whether the list belongs to db.dump. It does not if the service went back to an older dump command.
has_contents() { [ -e "$dir/contents" ] && ! [ "$dir/db.dump" -nt "$dir/contents" ]; }

