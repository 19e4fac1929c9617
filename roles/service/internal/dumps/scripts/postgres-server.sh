# This follows postgres.sh in every script for a server of our own, which it reaches as the superuser.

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

configuration_files='postgresql.conf pg_hba.conf pg_ident.conf'
data_directory() { in_database template1 sql -c 'SHOW data_directory'; }
active_lines() { LC_ALL=C sed -e '/^[[:space:]]*#/d' -e '/^[[:space:]]*$/d' "$1"; }

# list_settings leaves out the limit on slots that the keeper has set for this disk. Only that one has the unit B.
# Each line of a configuration file follows as the comment "#VERSION FILE: LINE".
list_settings() {
	in_database template1 sql -c "SELECT regexp_replace(pg_read_file('postgresql.auto.conf', 0, 1000000, true),
		'^max_slot_wal_keep_size = ''[0-9]+B''[[:space:]]', '', 'n')"
	data=$(data_directory)
	for file in $configuration_files; do
		if [ -r "$data/$file" ]; then
			active_lines "$data/$file" | LC_ALL=C awk -v mark="#$(cat "$data/PG_VERSION") $file: " '{ print mark $0 }'
		fi
	done
}

# await_server waits for as long as the server refuses all connections, as it does during a recovery.
await_server() {
	tries=0
	until refusal=$(in_database template1 sql -c 'SELECT' 2>&1); do
		pg_isready -q 2>/dev/null || [ $? != 1 ] || tries=0
		if [ $((tries += 1)) -le 50 ]; then sleep 0.2; else fail "$refusal"; fi
	done
}

# shellcheck disable=SC2016 # psql runs this command.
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

