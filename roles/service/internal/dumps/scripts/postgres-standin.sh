# This part of the load script lets a drill's server stand in for a server elsewhere. It gets that server's roles and
# memberships, and then runs the restore's own load as the role of the URL.
stand_in=forgeyard_drill

# create_roles reads the description that external-load.sh has printed, and prints the name of the URL's role.
# A provider's administrator may have the name of the image's superuser, which then gives way.
create_roles() {
	cat >"$work/server.json"
	printf '%s\n' "$read_secret" "CREATE ROLE $stand_in LOGIN SUPERUSER PASSWORD :'secret';" | in_database template1 sql
	{
		printf '%s\n' "$read_secret"
		cat <<'END'
\set server `cat "$SERVER"`
SELECT :'server'::jsonb->>'role' AS role, :'server'::jsonb->>'owner' AS owner \gset
CREATE TEMP TABLE roles AS SELECT *
	FROM jsonb_to_recordset(:'server'::jsonb->'roles') AS (name text, super boolean, options text, path text);
DELETE FROM roles WHERE name = :'image' AND super;
SELECT format('ALTER ROLE %I RENAME TO forgeyard_image', name) FROM roles WHERE name = :'image' \gexec
SELECT format('CREATE ROLE %I', name) FROM roles WHERE name NOT IN (SELECT rolname FROM pg_roles) \gexec
SELECT format('ALTER ROLE %I %s', name, options) FROM roles \gexec
SELECT format('GRANT %I TO %I %s', role, member, options)
	FROM jsonb_to_recordset(:'server'::jsonb->'members') AS (role text, member text, options text)
	WHERE role IN (SELECT rolname FROM pg_roles) AND member IN (SELECT rolname FROM pg_roles) \gexec
SELECT format('DO %L', format('BEGIN PERFORM set_config(''search_path'', %L, true);
	ALTER ROLE %I SET search_path FROM CURRENT; END', path, name)) FROM roles WHERE path IS NOT NULL \gexec
ALTER ROLE :"role" LOGIN PASSWORD :'secret';
CREATE DATABASE :"name" OWNER :"owner" TEMPLATE template0;
SELECT :'role';
END
		cat "$dir/roles.sql"
	} | SERVER=$work/server.json PGUSER=$stand_in PGDATABASE=template1 sql -v image="$image_user" -v name=$stand_in
}

# create_template gives the role the extensions, their rights and the schema public. A provider may allow what a plain
# server leaves to a superuser, so only the rehearsal on the real server can tell whether the role gets them there.
create_template() {
	target=${stand_in}_template
	echo "CREATE DATABASE $target OWNER :\"role\" TEMPLATE template0 $(cat "$dir/database.options")" |
		in_database template1 sql -v role="$role"
	open_archive "$dir/db.dump"
	if choose -e EXTENSION; then extensions | extension_schemas | PGUSER=$role overrides='' try_each; fi
	if choose -e 'SCHEMA - public|EXTENSION|ACL'; then script | try_each; fi
	in_database $target sql -v role="$role" <<'END'
SELECT format('GRANT ALL ON SCHEMA %I TO %I WITH GRANT OPTION', nspname, :'role') FROM pg_namespace
	WHERE nspname !~ '^pg_' AND nspname <> 'information_schema' AND NOT pg_has_role(:'role', nspowner, 'USAGE')
UNION ALL SELECT format('GRANT ALL ON %s TO %I', unnest(extconfig)::regclass, :'role') FROM pg_extension
UNION ALL SELECT format('GRANT USAGE ON FOREIGN DATA WRAPPER %I TO %I', fdwname, :'role') FROM pg_foreign_data_wrapper
\gexec
END
}

# load_as_stand_in SCRIPT runs the load of a database elsewhere, and makes its result the image's own database.
load_as_stand_in() {
	image_user=$PGUSER other=template1
	role=$(create_roles)
	PGUSER=$stand_in
	if lacks_locale; then printf '%s\n' "$options" >"$dir/database.options"; fi
	create_template
	PGUSER=$role PGDATABASE=$stand_in STEM=$stand_in PGOPTIONS='' sh -ec "$1" load "$dir" load true "$jobs" >"$work/result"
	sed '$d' "$work/result" >>"$work/report"
	printf '%s\n' "$read_secret" "ALTER ROLE :\"image\" SUPERUSER LOGIN PASSWORD :'secret';" |
		in_database template1 sql -v image="$image_user"
	PGUSER=$image_user
	loaded=$(tail -n 1 "$work/result")
	adopt "$(in_database template1 sql -c "SELECT datname FROM pg_database WHERE oid = ${loaded#* }")"
}

