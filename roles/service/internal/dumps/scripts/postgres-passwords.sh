# This script sets the passwords of a restored server. $2 is a dumps.Source, whose list is on standard input.
# $3 is true if the server has loaded a dump, and so has only the superuser's password, which is POSTGRES_PASSWORD.
# The other arguments name the files of a dump.
source=$2 loaded=$3
latest=$(cat) recorded=
if [ -e "$dir/passwords" ] && has_contents; then recorded=$(cat "$dir/passwords"); fi
await_server

# table NAME ROWS prints the statements that fill a table with the output of list_passwords.
table() {
	echo "CREATE TEMP TABLE $1 (kind text, name text, hash text, login boolean); COPY $1 FROM STDIN;"
	[ -z "$2" ] || printf '%s\n' "$2"
	printf '%s\n' '\.'
}

in_database template1 sql -v VERBOSITY=terse -v source="$source" -v loaded="$loaded" <<END
$read_secret
BEGIN;
$(table latest "$latest")
$(table recorded "$recorded")
CREATE TEMP VIEW roles AS SELECT oid, rolname::text AS name, rolpassword AS hash, rolvaliduntil AS expiry FROM pg_authid WHERE rolname !~ '^pg_';
SELECT :'source' = 'secret' AS is_copy, EXISTS (SELECT FROM latest) AS has_latest,
	coalesce((SELECT hash <> encode(sha256(convert_to(name || :'secret', 'UTF8')), 'hex')
		FROM (SELECT 1 AS place, * FROM latest UNION ALL SELECT 2, * FROM recorded) lists WHERE kind = 'secret' ORDER BY place LIMIT 1), true)
		AS secret_is_new,
	EXISTS (SELECT FROM latest UNION ALL SELECT FROM recorded) AS has_list \\gset

\\if :is_copy
	SELECT 'a copy gets no password of its original, so these roles have none: ' || string_agg(name, ', ' ORDER BY name) FROM roles
		WHERE name <> current_user AND (hash IS NOT NULL OR name IN (SELECT name FROM recorded WHERE kind = 'role' AND hash IS NOT NULL)) HAVING count(*) > 0;
	SELECT 'POSTGRES_PASSWORD is the same as that of the original; give this environment its own' WHERE :'secret' <> '' AND NOT :'secret_is_new'::boolean;
	SELECT format('ALTER ROLE %I PASSWORD NULL', name) FROM roles WHERE name <> current_user OR NOT :'loaded'::boolean \\gexec
\\else
	SELECT format('ALTER ROLE %I PASSWORD %L', name, recorded.hash) FROM roles JOIN recorded USING (name) WHERE kind = 'role' AND :'loaded'::boolean \\gexec
	SELECT format('ALTER ROLE %I PASSWORD %L%s', name, latest.hash, CASE WHEN login THEN ' LOGIN' ELSE ' NOLOGIN' END)
		FROM roles JOIN latest USING (name) WHERE kind = 'role' \\gexec
	SELECT format('ALTER ROLE %I VALID UNTIL %L', name, coalesce(until, 'infinity'))
		FROM roles JOIN latest USING (name) LEFT JOIN (SELECT name, hash AS until FROM latest WHERE kind = 'expiry') expiries USING (name)
		WHERE kind = 'role' AND (until IS NOT NULL OR expiry IS NOT NULL) \\gexec
	SELECT 'this dump has no roles, so these own data and cannot log in: ' || string_agg(name, ', ' ORDER BY name) FROM roles
		WHERE :'loaded'::boolean AND NOT EXISTS (SELECT FROM recorded) AND hash IS NULL AND name <> current_user AND name NOT IN (SELECT name FROM latest)
		AND EXISTS (SELECT FROM pg_shdepend WHERE (refclassid, refobjid, deptype) = ('pg_authid'::regclass, roles.oid, 'o')) HAVING count(*) > 0;
	-- A dropped role stays locked out. One that owns something may be the application's, and dropping it the mistake that is being undone.
	CREATE TEMP TABLE dropped AS
		SELECT name, EXISTS (SELECT FROM pg_shdepend WHERE (refclassid, refobjid, deptype) = ('pg_authid'::regclass, roles.oid, 'o')) AS owns FROM roles
		WHERE :'has_latest'::boolean AND hash IS NOT NULL AND name <> current_user AND NOT EXISTS (SELECT FROM latest WHERE kind = 'new' OR latest.name = roles.name);
	SELECT format('ALTER ROLE %I PASSWORD NULL', name) FROM dropped WHERE NOT owns \\gexec
	SELECT format('these roles were gone, and are back %s: %s', CASE WHEN owns THEN 'with their passwords, because they own data'
		ELSE 'without passwords, so they cannot log in until ALTER ROLE sets one' END,
		string_agg(name, ', ' ORDER BY name)) FROM dropped GROUP BY owns;
	SELECT 'these roles are newer than the snapshot, so they are gone: ' || string_agg(name, ', ' ORDER BY name) FROM latest
		WHERE kind = 'role' AND login AND name NOT IN (SELECT name FROM roles) HAVING count(*) > 0;
\\endif

-- A running server knows best which password works. Otherwise the secret wins if it has changed since the list was made.
SELECT format('ALTER ROLE %I PASSWORD %L', current_user, :'secret')
	WHERE :'secret' <> '' AND (:'is_copy'::boolean OR :'source' <> 'server' AND :'secret_is_new'::boolean AND :'has_list'::boolean) \\gexec
COMMIT;
END
# Whoever may run commands in a copy must not find the original's rows beside those that were changed there.
shift 3
for file in "$@"; do [ "$source" != secret ] || rm -rf "${dir:?}/$file"; done
