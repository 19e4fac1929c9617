# This script asks and changes whose database this is. $2 names the function to run. identity.go reads the output.

# server identifies the running server and the database in it. A copy of the server has started at another time.
server="pg_catalog.json_build_object('started', extract(epoch FROM pg_catalog.pg_postmaster_start_time())::text,
	'oid', oid::bigint, 'standby', pg_catalog.pg_is_in_recovery())"
present="FROM pg_catalog.pg_database WHERE datname = pg_catalog.current_database()"
id_line="coalesce(substring(shobj_description(oid, 'pg_database') FROM '(?n)^forgeyard-id: .*\$'), '')"

inspect() {
	# libpq would go on without a file that is missing.
	for file in "${PGSSLROOTCERT:-}" "${PGSSLCERT:-}" "${PGSSLKEY:-}" "${PGSSLCRL:-}" "${PGSSLCRLDIR:-}"; do
		[ -z "$file" ] || [ -e "$file" ] || fail "the URL names the file $file for TLS, which the image lacks;" \
			"put the server's authority into external.authority, or remove that parameter"
	done
	if value "SELECT json_build_object('server', $server, 'id', $id_line, 'hasTables', EXISTS ($tables),
		'isOwner', pg_has_role(datdba, 'USAGE')) $present" 2>"$work/refusal"
	then
		return 0
	fi
	grep -q 'database ".*" does not exist' "$work/refusal" || refuse_connection "$(cat "$work/refusal")"
	echo '{}'
}

# probe runs with an application's URL. One statement without options works through any pooler, and leaves no trace.
probe() {
	PGOPTIONS=${URL_OPTIONS:-} PGCONNECT_TIMEOUT=10 \
		sql -c "SELECT pg_catalog.json_build_object('server', $server, 'id', $id_line) $present" 2>"$work/refusal" ||
		fail "$(one_line <"$work/refusal")"
}

# sessions prints the first of the roles in $ROLES that it sees in the database within $1 seconds, and from where.
# It looks very often, because an application may connect only for the moment of each request.
sessions() {
	sql -v roles="$ROLES" -v seconds="$1" 2>"$work/refusal" <<'SQL' || refuse_connection "$(cat "$work/refusal")"
SELECT set_config('forgeyard.roles', :'roles', false) AS a, set_config('forgeyard.seconds', :'seconds', false) AS b \gset
DO $$ DECLARE
	logins text[] := string_to_array(current_setting('forgeyard.roles'), E'\n');
	until timestamptz := clock_timestamp() + current_setting('forgeyard.seconds')::float * interval '1 s';
	seen text;
BEGIN
	WHILE seen IS NULL AND clock_timestamp() < until LOOP
		PERFORM pg_sleep(0.001), pg_stat_clear_snapshot();
		-- A provider's gateway may need a suffix after the role's name.
		SELECT usename || coalesce(' at ' || host(client_addr), '') INTO seen FROM pg_stat_activity, unnest(logins) login
			WHERE datname = current_database() AND application_name <> 'forgeyard' AND pid <> pg_backend_pid()
				AND usename IN (login, regexp_replace(login, '[.@][^.@]*$', ''));
	END LOOP;
	PERFORM set_config('forgeyard.seen', coalesce(seen, ''), false);
END $$;
SELECT current_setting('forgeyard.seen');
SQL
}

# stamp replaces the id $1 by $IDENTITY, unless somebody has changed it meanwhile.
stamp() {
	found=$(value "SELECT $id_line $present")
	[ "$found" = "$1" ] || fail "the id of the database $ours has just been changed by somebody else"
	value "$STAMP"
}

shift
"$@"
