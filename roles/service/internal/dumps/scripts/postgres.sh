# This is the start of every script for PostgreSQL. It dumps and loads one database, on any server and as any role.
# The scripts need only psql, pg_dump, pg_restore and a POSIX shell with its tools.
#
# A dump has these files:
#   db.dump             the database that the image creates; the recipes up to 0.10.0 wrote only this
#   databases/OID.dump  each further database
#   *.dump.tables       the tables of that database, at the moment of its dump
#   roles.sql           the roles, without passwords
#   passwords           their hashes
#   settings            the settings of ALTER SYSTEM, and the configuration files; dumps before 0.12.0 lack them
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

# An extension's tables are left out, because another version of it may have others.
tables="SELECT format('%I.%I', nspname, relname) FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
	WHERE relkind IN ('r', 'p', 'm', 'f') AND nspname !~ '^pg_' AND nspname <> 'information_schema'
	AND NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = ('pg_class'::regclass, c.oid, 'e'))"

# A database with the encoding SQL_ASCII may have names that are not UTF-8. This statement lets a session list them.
accept_any_name="SELECT count(set_config('client_encoding', 'SQL_ASCII', false))
	WHERE getdatabaseencoding() IN ('SQL_ASCII', 'MULE_INTERNAL') \\gset"

# has_contents reports whether the list belongs to db.dump. It does not if the service went back to an older dump command.
# shellcheck disable=SC3013 # dash and BusyBox have -nt.
has_contents() { [ -e "$dir/contents" ] && ! [ "$dir/db.dump" -nt "$dir/contents" ]; }

# dump_database FILE lists the tables in the transaction that pg_dump sees, so that a migration cannot come between the two.
# psql ignores the exit status of pg_dump, so the list gets its name only after a success.
# pg_dump keeps the database's own encoding. Its errors are cut, because one may quote the names of all tables.
dump_database() {
	export DUMP="$1"
	sql <<END || return
$no_timeout \\gset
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

# list_sequences prints the key, the kind and the position of each sequence. A rename changes the key, and keeps the
# kind. Both begin with $scope, an SQL expression. advance_sequences reads such a list from $positions.
sequence_key() { echo "md5(format('%s.%I.%I', $scope, schemaname, sequencename))"; }
sequence_kind() { echo "left(md5(format('%s %s %s', $scope, start_value, increment_by)), 8)"; }
list_sequences() { sql -c "COPY (SELECT $(sequence_key), $(sequence_kind), last_value FROM pg_sequences) TO STDOUT"; }

# A sequence that the list lacks may have been renamed, so it takes the farthest position among the new ones of its kind.
# A position beyond a sequence's bounds is left alone, because setting it to its bound would make every insert fail.
advance_sequences() {
	sql <<END
$accept_any_name
CREATE TEMP TABLE positions (key text, kind text, value bigint);
COPY positions FROM STDIN;
$positions
\\.
CREATE TEMP TABLE restored AS SELECT *, $(sequence_key) AS key, $(sequence_kind) AS kind FROM pg_sequences;
INSERT INTO positions
	SELECT r.key, kind, CASE WHEN increment_by > 0 THEN max(value) ELSE min(value) END
	FROM restored r JOIN positions p USING (kind)
	WHERE r.key NOT IN (SELECT key FROM positions) AND p.key NOT IN (SELECT key FROM restored)
		AND value BETWEEN min_value AND max_value
	GROUP BY r.key, kind, increment_by;
CREATE TEMP VIEW known AS
	SELECT format('%I.%I', schemaname, sequencename) AS name, value, value BETWEEN min_value AND max_value AS fits,
		CASE WHEN increment_by > 0 THEN '>=' ELSE '<=' END AS beyond
	FROM restored JOIN positions USING (key) WHERE value IS NOT NULL;
SELECT 'these sequences were beyond their restored bounds, so they give out discarded numbers again: '
	|| string_agg(name, ', ' ORDER BY name) FROM known WHERE NOT fits HAVING count(*) > 0;
\\o /dev/null
SELECT format('SELECT setval(%L, %s) FROM %s WHERE %2\$s %4\$s last_value', name, value, name, beyond)
	FROM known WHERE fits \\gexec
END
}

# summarize TEXT prints one line that counts the lines of its input and names the first five, or nothing.
summarize() {
	TEXT=$1 LC_ALL=C awk 'NF && ++n <= 5 { names = names (n > 1 ? ", " : "") substr($0, 1, 120) }
		END { if (n) print ENVIRON["TEXT"] ": " names (n > 5 ? " and " n - 5 " more" : "") }'
}

# check_tables NAME LIST fails unless a database has each table of a dump's list.
check_tables() {
	found=$(printf '%s\n' "$accept_any_name" "$tables" | in_database "$1" sql) || fail "the database $1 is missing"
	recorded=$(cat "$2")
	# Each restored table is listed twice, so a line that occurs once is a missing table.
	missing=$(printf '%s\n' "$recorded" "$found" "$found" | LC_ALL=C sort | LC_ALL=C uniq -u |
		summarize "the database $1 lacks these tables")
	[ -z "$missing" ] || fail "$missing"
}

# The rest is the loader, which load_database describes. Its caller sets $work to a temporary folder, sets $jobs, and
# defines create_target, which replaces the database $target by an empty one. It may then change these:
keeps_owners=true # false leaves everything to the role that loads
second_way=false  # true skips pg_restore
stream=''         # a command that prints an archive with the rows, if the file lacks them
on_target() {
	program=$1
	shift
	LC_ALL=C PGDATABASE=$target PGOPTIONS="$overrides -c synchronous_commit=off" "$program" -w -d '' "$@"
}
refuse_needs() { fail "the load needs an administrator, who must run: $(paste -sd ' ' "$work/needs")"; }

entry='^[0-9]+; [0-9]+ [0-9]+'
row_entries='TABLE DATA|SEQUENCE SET|BLOBS'
# Only an administrator may create some of these, and no row depends on them.
optional='((COMMENT|SECURITY LABEL) - )?(EVENT TRIGGER|PUBLICATION|SUBSCRIPTION)'
separate="SCHEMA|EXTENSION|COMMENT - (SCHEMA|EXTENSION)|ACL|DEFAULT ACL|MATERIALIZED VIEW DATA|$optional"

# open_archive FILE OPTION... lists the entries that these options of pg_restore select.
open_archive() {
	archive=$1 quote=\$q$(printf %s "${work##*/}" | tr -cd 'A-Za-z0-9')\$
	shift
	pg_restore -l "$@" "$archive" >"$work/entries" </dev/null
}

# choose -e|-v KINDS selects the entries of these kinds, or the others. It reports whether there are any.
choose() { LC_ALL=C grep -aE "$1" "$entry ($2) " "$work/entries" >"$work/chosen"; }

# abort prints a statement that fails, even amid the rows of a table. A pipe would hide an exit status.
abort() { printf '\n%s\n' '\.' "DO \$\$ BEGIN RAISE data_corrupted USING MESSAGE = 'the dump cannot be read'; END \$\$;"; }

# This statement works on a server from before version 17 too, which lacks the setting.
no_timeout="SELECT count(set_config(name, '0', false)) FROM pg_settings WHERE name = 'transaction_timeout'"

# statements OPTION... prints what pg_restore would run, without the statement that empties the search path.
statements() {
	{ pg_restore --no-tablespaces -f - "$@" || abort; } | {
		while IFS= read -r statement; do
			case $statement in
			"SELECT pg_catalog.set_config('search_path', '', false);") break ;;
			'SET transaction_timeout = 0;') statement="$no_timeout;" ;;
			esac
			printf '%s\n' "$statement"
		done
		cat
	} || abort
}

# script OPTION... prints the statements of the chosen entries.
script() { statements -L "$work/chosen" "$@" "$archive" </dev/null; }

# use_own_search_path prints a statement that makes a session find names as the database's users do, its owner first.
use_own_search_path() {
	cat <<'SQL'
SELECT set_config('search_path', string_agg(replace(path, '"$user"', quote_ident(pg_get_userbyid(role))), ', '
	ORDER BY place, general, role), false)
FROM pg_database d, LATERAL (
	SELECT substr(setting, length('search_path=') + 1), CASE setrole WHEN 0 THEN datdba ELSE setrole END,
		CASE setrole WHEN datdba THEN 1 WHEN 0 THEN 2 ELSE 4 END, setdatabase = 0
	FROM pg_db_role_setting, unnest(setconfig) setting WHERE setdatabase IN (0, d.oid) AND setting ~ '^search_path=.'
	UNION ALL SELECT '"$user", public', datdba, 3, true
	UNION ALL SELECT '"$user"', r.oid, 5, true FROM pg_roles r JOIN pg_namespace ON nspname = rolname WHERE rolcanlogin
) paths (path, role, place, general) WHERE datname = current_database() \gset
SQL
}

# analysis prints the statements that gather statistics. An index's function may need the search path.
analysis() {
	use_own_search_path
	echo 'SET client_min_messages = error; ANALYZE;'
}

define_helpers() {
	cat <<'SQL'
SET search_path = pg_catalog;
SET client_min_messages = warning;
-- attempt returns the error of a statement that the data does not allow. Any other, as of a full disk, is fatal.
CREATE FUNCTION pg_temp.attempt(statement text) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
	EXECUTE statement;
	RETURN NULL;
EXCEPTION WHEN cardinality_violation OR data_exception OR integrity_constraint_violation OR feature_not_supported
		OR syntax_error_or_access_rule_violation OR object_not_in_prerequisite_state OR plpgsql_error THEN
	RETURN SQLERRM;
END $$;
CREATE FUNCTION pg_temp.schema_of(object text) RETURNS regnamespace LANGUAGE sql AS $$
	SELECT to_regnamespace(substring(object FROM '^[A-Z ]+ ((?:"[^"]*")+|[^ ."(]+)\.')) $$;
-- give changes an owner, unless we would lose the object. The new one needs CREATE on the schema for that moment.
CREATE FUNCTION pg_temp.give(object text, owner regrole) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
	home regnamespace := pg_temp.schema_of(object);
	lends boolean := NOT has_schema_privilege(owner::oid, home::oid, 'CREATE');
BEGIN
	IF owner IS NULL OR NOT pg_has_role(owner::oid, 'USAGE') THEN RETURN false; END IF;
	IF lends THEN EXECUTE format('GRANT CREATE ON SCHEMA %s TO %s', home, owner); END IF;
	EXECUTE format('ALTER %s OWNER TO %s', object, owner);
	IF lends THEN EXECUTE format('REVOKE CREATE ON SCHEMA %s FROM %s', home, owner); END IF;
	RETURN true;
EXCEPTION WHEN insufficient_privilege OR feature_not_supported THEN
	RETURN false;
END $$;
SQL
}

# run_script runs its input in the target, and stops at an error. It prints the warnings that begin with "== ".
run_script() {
	said=$({ define_helpers && cat && printf '%s\n' '\echo loaded'; } |
		on_target psql -XAtq -v ON_ERROR_STOP=1 -v ECHO=errors -o /dev/null 2>&1) || :
	if [ "$(printf '%s\n' "$said" | tail -n 1)" != loaded ]; then
		cause=$(printf '%s\n' "$said" | grep -aEv '^(WARNING|DETAIL|HINT|LINE [0-9]+): |^ *(\^|$)' | head -n 5 |
			cut -c1-200 | tr -s '\n ' '  ')
		fail "the database $target cannot be loaded: $cause"
	fi
	printf '%s\n' "$said" | LC_ALL=C sed -n 's/^[^:]*:  == //p'
}

# try_each runs its input in the target, and writes "CODE|MESSAGE|STATEMENT" into $work/failed for each statement that
# the server refuses. A fault of the server itself is fatal. 01006 is a REVOKE without effect.
try_each() {
	on_target psql -XAtq -v VERBOSITY=verbose -v ECHO=errors -v target="$target" -o /dev/null 2>"$work/said" ||
		fail "the database $target cannot be loaded: $(tail -n 2 "$work/said")"
	LC_ALL=C awk 'match($0, /^[^:]*:  [0-9A-Z][0-9A-Z][0-9A-Z][0-9A-Z][0-9A-Z]: /) {
			code = substr($0, RLENGTH - 6, 5); message = substr($0, RLENGTH + 1); gsub(/\|/, " ", message)
			if (code == "01006") print code "|" message "|"
		}
		sub(/^STATEMENT:  /, "") { print code "|" message "|" $0 }' "$work/said" >"$work/failed"
	cause=$(grep -aE -m 1 '^(25|40|5[378]|XX)' "$work/failed" | cut -d '|' -f 2)
	[ -z "$cause" ] || fail "the database $target cannot be loaded: $cause"
}

# tolerate TEXT is like try_each, and notes the refusals. 0LP01 means that the role has that grant option already.
tolerate() {
	{ define_helpers && cat; } | try_each
	LC_ALL=C awk -F '|' '
		match($3, /^CREATE (EVENT TRIGGER|PUBLICATION|SUBSCRIPTION) ("[^"]*"|[^ ]*)/) {
			print substr($3, 8, RLENGTH - 7); is_missing = 1; next
		}
		$1 != "0LP01" && $1 != "01006" && !(is_missing && $1 == "42704") { print $2 }' "$work/failed" |
		summarize "$1" >>"$work/refused"
	grep -a '^01006' "$work/failed" | cut -d '|' -f 2 | summarize "$1" >>"$work/warnings"
}

# extension_schemas prints the statements that create the schemas of the extensions in its input.
extension_schemas() {
	sed -n '/ pg_catalog CASCADE;$/!s/^CREATE EXTENSION .* WITH SCHEMA \(.*\) CASCADE;$/CREATE SCHEMA IF NOT EXISTS \1;/p'
}

# extensions prints the statements of the chosen extensions. With CASCADE, one whose prerequisite is denied is too.
extensions() { script | LC_ALL=C sed 's/^\(CREATE EXTENSION .*\);$/\1 CASCADE;/'; }

# begin_load creates the target with its schemas and extensions, some of which its template may have. It keeps the
# default search path, which the script of an extension such as PostGIS's geocoder needs.
begin_load() {
	create_target
	: >"$work/needs"
	if choose -e 'SCHEMA|COMMENT - SCHEMA'; then script --no-owner | try_each; fi
	if choose -e EXTENSION; then
		extensions | try_each
		cause=$(grep -av '^42501' "$work/failed" | cut -d '|' -f 2 | summarize 'the server refuses extensions')
		[ -z "$cause" ] || fail "$cause"
		cut -d '|' -f 3- "$work/failed" >"$work/needs"
	fi
	if choose -e '[A-Z ]+ public'; then
		on_target psql -XAtq -v ON_ERROR_STOP=1 -c 'SET search_path = pg_catalog' \
			-c "SELECT format('GRANT ALL ON SCHEMA public TO %I WITH GRANT OPTION;', current_user) FROM pg_namespace
				WHERE nspname = 'public' AND NOT has_schema_privilege(oid, 'CREATE')" >>"$work/needs" </dev/null
	fi
	[ ! -s "$work/needs" ] || refuse_needs
	if choose -e 'COMMENT - EXTENSION'; then script | try_each; fi
}

# choose_main writes the entries of the tables, their rows and their indexes into $work/main. It leaves out the rows
# of an extension's tables to which the role cannot add.
choose_main() {
	: >"$work/protected"
	if choose -e EXTENSION; then
		on_target psql -XAtq -v ON_ERROR_STOP=1 >"$work/protected" <<'SQL'
SET search_path = pg_catalog;
SELECT format(' %s %s %s ', CASE relkind WHEN 'S' THEN 'SEQUENCE SET' ELSE 'TABLE DATA' END, nspname, relname)
	FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
	WHERE c.oid IN (SELECT unnest(extconfig) FROM pg_extension)
		AND NOT CASE relkind WHEN 'S' THEN pg_has_role(relowner, 'USAGE') ELSE has_table_privilege(c.oid, 'INSERT') END;
SQL
	fi
	choose -v "$separate"
	mv "$work/chosen" "$work/main"
	if [ -z "$stream" ] && [ -s "$work/protected" ]; then
		awk '{ print $3 "." $4 }' "$work/protected" |
			summarize "rows that were added to the tables of an administrator's extension are not restored" >>"$work/warnings"
		LC_ALL=C grep -avF -f "$work/protected" "$work/main" >"$work/chosen"
		mv "$work/chosen" "$work/main"
	fi
}

# restore OPTION... runs pg_restore, and leaves its errors in $work/complaints.
restore() {
	if on_target pg_restore ${stops:+"$stops"} --no-owner --no-tablespaces "$@" >"$work/said" 2>&1; then return 0; fi
	LC_ALL=C grep -avE 'transaction_timeout|while (PROCESSING|INITIALIZING)|errors ignored on restore|^$' \
		"$work/said" >"$work/complaints" && return 1
	grep -q 'errors ignored on restore' "$work/said" # It has run to its end.
}

# load_quickly is the first way. It returns 1 if the server has refused a statement.
load_quickly() {
	# From version 17 on, pg_restore sets transaction_timeout. An older server refuses that, which must not stop it.
	stops=--exit-on-error
	if pg_restore --help | grep -q transaction-size; then
		stops=$(on_target psql -XAtq -c "SELECT '$stops' FROM pg_settings WHERE name = 'transaction_timeout'" </dev/null)
	fi
	if [ -z "$stream" ]; then
		restore --jobs "$jobs" -L "$work/main" "$archive" </dev/null && return
	else
		restore --section=pre-data -L "$work/main" "$archive" </dev/null && "$stream" | restore --no-privileges &&
			restore --section=post-data --jobs "$jobs" -L "$work/main" "$archive" </dev/null && return
	fi
	cause=$(head -n 3 "$work/complaints" | cut -c1-200 | tr '\n' ' ')
	if grep -aq 'No space left on device' "$work/complaints" ||
		! grep -aqE 'ERROR:  |could not execute query|COPY failed' "$work/complaints"; then
		fail "the database $target cannot be loaded: $cause"
	fi
	echo "== the database $target is loaded again in another way, after: $cause" >&2
	return 1
}

drop_checks() {
	cat <<'SQL'
CREATE FUNCTION pg_temp.constrain(statement text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	refusal text := pg_temp.attempt(statement);
BEGIN
	IF refusal IS NOT NULL THEN
		EXECUTE rtrim(statement, ';') || ' NOT VALID';
		RAISE WARNING '== the constraint % is now NOT VALID, so it applies only to new rows: %',
			substring(statement FROM 'ADD CONSTRAINT ("[^"]*"|\S+)'), refusal;
	END IF;
END $$;
CREATE TEMP TABLE forgeyard_checks AS
	SELECT oid AS id, conname AS name, pg_get_constraintdef(oid) AS definition, NULL::int AS round,
		obj_description(oid, 'pg_constraint') AS remark, CASE conrelid WHEN 0 THEN 'DOMAIN' ELSE 'TABLE' END AS kind,
		CASE conrelid WHEN 0 THEN contypid::regtype::text ELSE conrelid::regclass::text END AS owner
	FROM pg_constraint WHERE contype = 'c' AND convalidated AND connamespace <> 'information_schema'::regnamespace
		AND NOT EXISTS (SELECT FROM pg_depend WHERE deptype = 'e'
			AND (classid, objid) IN (('pg_class'::regclass, conrelid), ('pg_type'::regclass, contypid)));
-- A table's own copy of an inherited constraint can be dropped only after that of its parent.
DO $$
DECLARE
	c record;
	this_round int := 0;
BEGIN
	LOOP
		this_round := this_round + 1;
		UPDATE pg_temp.forgeyard_checks SET round = this_round
			WHERE id IN (SELECT oid FROM pg_constraint WHERE coninhcount = 0);
		EXIT WHEN NOT FOUND;
		FOR c IN SELECT * FROM pg_temp.forgeyard_checks WHERE round = this_round LOOP
			EXECUTE format('ALTER %s %s DROP CONSTRAINT %I', c.kind, c.owner, c.name);
		END LOOP;
	END LOOP;
END $$;
SQL
}

add_checks() {
	cat <<'SQL'
SELECT format('SELECT pg_temp.constrain(%L)', format('ALTER %s %s ADD CONSTRAINT %I %s', kind, owner, name, definition))
	FROM pg_temp.forgeyard_checks WHERE round IS NOT NULL ORDER BY round, id \gexec
SELECT format('COMMENT ON CONSTRAINT %I ON %s %s IS %L', name, nullif(kind, 'TABLE'), owner, remark)
	FROM pg_temp.forgeyard_checks WHERE remark IS NOT NULL \gexec
SQL
}

# wrap TYPE CALL rewrites a script, so that the statement of each entry of that type becomes an argument of the call.
wrap() {
	LC_ALL=C awk -v type="; Type: $1; " -v call="$2" -v quote="$quote" '
		/^-- Name: / && index($0, type) { is_next = 1 }
		is_next && /^(ALTER|REFRESH) / { $0 = call "(" quote $0; is_next = 0; is_open = 1 }
		is_open && /;$/ { $0 = $0 quote ");"; is_open = 0 }
		{ print }' || abort
}

# load_slowly is the second way. It uses the database's own search path, because a function may call another one
# without its schema. It adds each CHECK after the rows, and adds a constraint that they violate as NOT VALID.
load_slowly() {
	cp "$work/main" "$work/chosen"
	{
		use_own_search_path
		script --no-owner --section pre-data
		drop_checks
		if [ -z "$stream" ]; then
			script --no-owner --section data
		else
			"$stream" | statements --no-owner --no-privileges
		fi
		add_checks
		script --no-owner --section post-data | wrap 'FK CONSTRAINT' 'SELECT pg_temp.constrain'
	} | run_script >"$work/noted"
	keep_notes constraints
}

# keep_notes WHAT adds the first five lines of $work/noted to the warnings, and counts the others.
keep_notes() {
	awk -v what="$1" 'NR <= 5; END { if (NR > 5) print "the same applies to " NR - 5 " more " what }' \
		"$work/noted" >>"$work/warnings"
}

# give_owners gives each chosen object to its owner, and adds those for which it cannot to $work/unkept.
# A function's body may look like any statement, so the owners are the statements that --no-owner leaves out.
give_owners() {
	$keeps_owners || return 0
	script --no-owner >"$work/plain"
	script >"$work/owned"
	LC_ALL=C awk -v plain="$work/plain" -v owned="$work/owned" -v quote="$quote" '
		function next_statement(file, text, line) {
			while ((getline line <file) > 0) {
				if (line == "" || line ~ /^(--|\\(un)?restrict )/) continue
				if (line ~ /;$/) return text line
				text = text line "\n"
			}
			return ""
		}
		BEGIN {
			expected = next_statement(plain)
			while ((found = next_statement(owned)) != "") {
				if (found != expected) print "INSERT INTO forgeyard_owners (statement) VALUES (" quote found quote ");"
				else if (found ~ /^SET client_encoding/ && !has_encoding++) print found
				if (found == expected) expected = next_statement(plain)
			}
			exit expected != ""
		}' >"$work/owners" || fail "the owners in the dump of $target cannot be read"
	grep -aq '^INSERT' "$work/owners" || return 0
	{
		echo 'CREATE TEMP TABLE forgeyard_owners (place serial PRIMARY KEY, statement text, object text, owner text);'
		cat "$work/owners"
		cat <<'SQL'
UPDATE forgeyard_owners SET (object, owner) = (SELECT part[1], part[2]
	FROM regexp_match(statement, '^ALTER (.*) OWNER TO ((?:"[^"]*")+|[^ "]+);$') part);
DELETE FROM forgeyard_owners WHERE owner = quote_ident(current_user) AND object !~ '^SCHEMA '
	OR (object, owner) IN (SELECT 'SCHEMA ' || quote_ident(nspname), nspowner::regrole::text FROM pg_namespace);
-- Each has a transaction of its own, which needs few locks. A sequence may have to wait for its table's round.
SELECT format('DELETE FROM forgeyard_owners WHERE CASE WHEN place = %s THEN pg_temp.give(object, to_regrole(owner)) END
	AND place = %1$s', place) FROM forgeyard_owners ORDER BY place \gexec
DELETE FROM forgeyard_owners WHERE pg_temp.give(object, to_regrole(owner));
RESET client_encoding;
DO $$ DECLARE o record; BEGIN
	FOR o IN SELECT * FROM forgeyard_owners ORDER BY place LOOP RAISE WARNING '== % of %', o.object, o.owner; END LOOP;
END $$;
SQL
	} | run_script >>"$work/unkept"
}

# give_rights runs the chosen grants. Only a superuser may change the session's user, so a grantor becomes its role.
give_rights() {
	if $keeps_owners; then
		edit="s/^SET SESSION AUTHORIZATION (.*);\$/SELECT pg_temp.attempt(${quote}SET ROLE \\1$quote);/"
	else # The role also takes over the rights that apply to future tables.
		edit='s/^(ALTER DEFAULT PRIVILEGES) FOR ROLE (("[^"]*")+|[^ ]*)/\1/; /^SET SESSION AUTHORIZATION/d'
	fi
	script --no-owner | LC_ALL=C sed -E "$edit; s/^RESET SESSION AUTHORIZATION;\$/RESET ROLE;/" |
		tolerate 'grants were not restored'
}

# refresh_views fills the chosen materialized views in any order that works. Each runs with its owner's rights.
refresh_views() {
	{
		use_own_search_path
		echo 'CREATE TEMP TABLE forgeyard_refreshes (place serial, statement text, refusal text);'
		script --no-owner | wrap 'MATERIALIZED VIEW DATA' 'INSERT INTO pg_temp.forgeyard_refreshes (statement) VALUES '
		cat <<'SQL'
DO $$
DECLARE
	r record;
BEGIN
	LOOP
		FOR r IN SELECT * FROM pg_temp.forgeyard_refreshes ORDER BY place LOOP
			UPDATE pg_temp.forgeyard_refreshes SET refusal = pg_temp.attempt(r.statement) WHERE place = r.place;
		END LOOP;
		DELETE FROM pg_temp.forgeyard_refreshes WHERE refusal IS NULL;
		EXIT WHEN NOT FOUND;
	END LOOP;
	FOR r IN SELECT * FROM pg_temp.forgeyard_refreshes ORDER BY place LOOP
		RAISE WARNING '== a view cannot be read until % succeeds: %', rtrim(r.statement, ';'), r.refusal;
	END LOOP;
END $$;
SQL
	} | run_script >"$work/noted"
	keep_notes views
}

# load_database FILE OPTION... fills an empty database with an archive, as any role. The options of pg_restore select
# its entries. The role first owns everything, so it needs no right of another. Then come the rights on schemas, the
# objects' owners, and their rights. $work/warnings says what differs, and $work/refused what the server has refused.
load_database() {
	open_archive "$@"
	: >"$work/warnings"
	: >"$work/refused"
	: >"$work/unkept"
	begin_load
	choose_main
	if ! $second_way && ! load_quickly; then
		second_way=true
		begin_load
	fi
	if $second_way; then load_slowly; fi

	if choose -e SCHEMA; then give_owners; fi
	if choose -e 'ACL - SCHEMA'; then give_rights; fi
	choose -v "$separate|$row_entries"
	give_owners
	summarize 'the role that restores cannot act for the owners of these, so it owns them now' \
		<"$work/unkept" >>"$work/warnings"
	if choose -e 'ACL|DEFAULT ACL' && LC_ALL=C grep -avE "$entry ACL - SCHEMA " "$work/chosen" >"$work/other"; then
		mv "$work/other" "$work/chosen"
		give_rights
	fi
	if choose -e 'MATERIALIZED VIEW DATA'; then refresh_views; fi
	if choose -e "$optional"; then
		if $keeps_owners; then script; else script --no-owner; fi |
			tolerate 'the server refuses these, so they are missing'
	fi
}

