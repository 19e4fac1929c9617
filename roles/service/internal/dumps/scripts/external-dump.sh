# This script dumps the one database, or the one named $2 that a restore has replaced.
PGDATABASE=${2:-$ours}
check_session

server=$(value "SELECT current_setting('server_version_num')::int / 10000")
client=$(pg_dump --version | sed 's/^[^0-9]*\([0-9]*\).*/\1/')
edit="image: postgres:$server"
[ "$server" -lt 18 ] || edit="$edit and the volume data: /var/lib/postgresql"
[ "$server" -le "$client" ] ||
	fail "the server has PostgreSQL $server, which the pg_dump $client of the image cannot dump;" \
		"write $edit in service.yaml, and repeat install.sh"

# With this setting the server ends the statement of a client that is gone, such as an aborted migration. It would
# otherwise go on, and commit. A backup precedes each migration, so that one has the setting. An interval that somebody
# has chosen stays. The error is ignored, because a server on Windows and a role that is not the owner cannot set it.
[ "$PGDATABASE" != "$ours" ] || value "SELECT format('ALTER DATABASE %I SET %I = 500', :'ours', name) FROM pg_settings
	WHERE name = 'client_connection_check_interval' AND source = 'default' \\gexec" 2>/dev/null || :

# list_roles prints statements that create the roles which this database names, so that a copy can load it.
list_roles() {
	sql <<'END'
SELECT oid AS id FROM pg_database WHERE datname = current_database() \gset
SELECT format('SELECT %L WHERE NOT EXISTS (SELECT FROM pg_roles WHERE rolname = %L) \gexec', format('CREATE ROLE %I', rolname), rolname)
	FROM pg_roles WHERE rolname !~ '^pg_' AND (oid = 10
		OR oid IN (SELECT setrole FROM pg_db_role_setting WHERE setdatabase = :id)
		OR oid IN (SELECT refobjid FROM pg_shdepend WHERE refclassid = 'pg_authid'::regclass
			AND (dbid = :id OR (classid, objid) = ('pg_database'::regclass, :id))))
	ORDER BY rolname;
END
}

# lacking_grants prints the statements that the role needs before it can read every row.
lacking_grants() {
	sql <<'END'
WITH dumped AS (
	SELECT c.oid, relkind, n.oid AS schema FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
	WHERE relkind IN ('r', 'p', 'S') AND nspname !~ '^pg_' AND nspname <> 'information_schema'
)
SELECT string_agg(DISTINCT statement, '; ') FROM (
	SELECT format('ALTER ROLE %I BYPASSRLS', current_user) FROM dumped WHERE row_security_active(oid)
	UNION ALL SELECT format('GRANT USAGE ON SCHEMA %s TO %I', schema::regnamespace, current_user)
		FROM dumped WHERE NOT has_schema_privilege(schema, 'USAGE')
	UNION ALL SELECT format('GRANT SELECT ON ALL %s IN SCHEMA %s TO %I',
			CASE relkind WHEN 'S' THEN 'SEQUENCES' ELSE 'TABLES' END, schema::regnamespace, current_user)
		FROM dumped WHERE NOT has_table_privilege(oid, 'SELECT')
) lacking (statement);
END
}

refuse_dump() {
	statements=$(lacking_grants 2>/dev/null || :)
	fail "the database $PGDATABASE cannot be dumped${statements:+; have an administrator run in it: $statements}"
}

rm -rf "$dir/contents" "$dir/db.dump.tables" "$dir/databases" "$dir/passwords" "$dir/settings" "$dir/rights"
list_roles >"$dir/roles.sql"
dump_database "$dir/db.dump" || refuse_dump
roles=$(list_roles)
[ "$roles" = "$(cat "$dir/roles.sql")" ] || printf '%s\n' "$roles" >>"$dir/roles.sql"
database_options "$PGDATABASE" >"$dir/database.options"
database_statements "$PGDATABASE" >"$dir/database.sql"
list_rights >"$dir/rights"
printf 'db.dump %s\n' "$PGDATABASE" >"$dir/contents.new"
mv "$dir/contents.new" "$dir/contents"

value "SELECT '== bytes on the server: ' || pg_database_size(current_database())"
# The error is ignored, because only the fleet's own server must tell this.
value "SELECT '== database: ' || system_identifier || ':' || encode(convert_to(current_database(), 'UTF8'), 'hex')
	FROM pg_control_system()" 2>/dev/null || :
statements=$(lacking_rights)
[ -z "$statements" ] ||
	echo "== warning: backups work, but drills, env restore and env undo fail until an administrator runs: $statements"
