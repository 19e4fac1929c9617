# This script dumps the one database, or the one named $2 that a restore has replaced.
PGDATABASE=${2:-$ours}
check_session

server=$(value "SELECT current_setting('server_version_num')::int / 10000")
client=$(pg_dump --version | sed 's/^[^0-9]*\([0-9]*\).*/\1/')
[ "$server" -le "$client" ] ||
	fail "the server has PostgreSQL $server, which the pg_dump $client of the image cannot dump;" \
		"write image: postgres:$server in service.yaml, and repeat install.sh"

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

rm -rf "$dir/contents" "$dir/db.dump.tables" "$dir/databases" "$dir/passwords" "$dir/settings"
list_roles >"$dir/roles.sql"
dump_database "$dir/db.dump" || fail "the database $PGDATABASE cannot be dumped"
roles=$(list_roles)
[ "$roles" = "$(cat "$dir/roles.sql")" ] || printf '%s\n' "$roles" >>"$dir/roles.sql"
database_options "$PGDATABASE" >"$dir/database.options"
database_statements "$PGDATABASE" >"$dir/database.sql"
printf 'db.dump %s\n' "$PGDATABASE" >"$dir/contents.new"
mv "$dir/contents.new" "$dir/contents"

statements=$(lacking_rights)
[ -z "$statements" ] ||
	echo "== warning: backups and drills work, but env restore and env undo will not until an administrator runs: $statements"
