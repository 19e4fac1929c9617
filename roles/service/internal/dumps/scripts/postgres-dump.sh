# This script dumps every database and the roles. -Z0 leaves the compression to restic, which then uploads only what has changed.

# list_roles prints statements that also work on a server which has some of the roles, as each has its superuser.
# pg_dumpall's fail there, and from version 16 on they depend on who has granted a membership.
list_roles() {
	sql <<'END'
BEGIN ISOLATION LEVEL REPEATABLE READ;
SELECT format('SELECT %L WHERE NOT EXISTS (SELECT FROM pg_roles WHERE rolname = %L) \gexec', format('CREATE ROLE %I', rolname), rolname)
	FROM pg_roles WHERE rolname !~ '^pg_' ORDER BY rolname;
SELECT format('ALTER ROLE %I %sSUPERUSER %sINHERIT %sCREATEROLE %sCREATEDB %sLOGIN %sREPLICATION %sBYPASSRLS CONNECTION LIMIT %s%s;', rolname,
		CASE WHEN NOT rolsuper THEN 'NO' END, CASE WHEN NOT rolinherit THEN 'NO' END, CASE WHEN NOT rolcreaterole THEN 'NO' END,
		CASE WHEN NOT rolcreatedb THEN 'NO' END, CASE WHEN NOT rolcanlogin THEN 'NO' END, CASE WHEN NOT rolreplication THEN 'NO' END,
		CASE WHEN NOT rolbypassrls THEN 'NO' END, rolconnlimit, ' VALID UNTIL ' || quote_literal(to_json(rolvaliduntil) #>> '{}'))
	FROM pg_roles WHERE rolname !~ '^pg_' ORDER BY rolname;
SELECT format('COMMENT ON ROLE %I IS %L;', rolname, description)
	FROM pg_roles JOIN pg_shdescription ON (objoid, classoid) = (oid, 'pg_authid'::regclass) WHERE rolname !~ '^pg_' ORDER BY rolname;
SELECT format('GRANT %s TO %s%s;', roleid::regrole, member::regrole, CASE
		WHEN current_setting('server_version_num')::int >= 160000 THEN format(' WITH ADMIN %s, INHERIT %s, SET %s', bool_or(admin_option)::text,
			bool_or((to_jsonb(m)->>'inherit_option')::boolean)::text, bool_or((to_jsonb(m)->>'set_option')::boolean)::text)
		WHEN bool_or(admin_option) THEN ' WITH ADMIN OPTION' END)
	FROM pg_auth_members m WHERE pg_get_userbyid(member) !~ '^pg_' OR pg_get_userbyid(roleid) !~ '^pg_' GROUP BY roleid, member ORDER BY 1;
-- The settings that are lists of names need a literal for each name.
SELECT format('ALTER ROLE %s SET %I TO %s;', CASE WHEN setrole = 0 THEN 'ALL' ELSE setrole::regrole::text END, name,
		CASE WHEN name IN ('search_path', 'temp_tablespaces', 'session_preload_libraries', 'local_preload_libraries') THEN
			(SELECT coalesce(string_agg(quote_literal(coalesce(replace(item[1], '""', '"'), item[2])), ', '), '''''')
				FROM regexp_matches(value, '"((?:[^"]|"")*)"|([^,\s]+)', 'g') item)
		ELSE quote_literal(value) END)
	FROM pg_db_role_setting, unnest(setconfig) setting, split_part(setting, '=', 1) name, substr(setting, length(name) + 2) value
	WHERE setdatabase = 0 ORDER BY 1;
SELECT to_regclass('pg_parameter_acl') IS NOT NULL AS has_parameter_grants \gset
\if :has_parameter_grants
SELECT format('GRANT %s ON PARAMETER %I TO %s%s;', privilege_type, parname, CASE WHEN grantee = 0 THEN 'PUBLIC' ELSE grantee::regrole::text END,
		CASE WHEN is_grantable THEN ' WITH GRANT OPTION' END)
	FROM pg_parameter_acl, aclexplode(paracl) WHERE grantee <> grantor ORDER BY 1;
\endif
COMMIT;
END
}

rm -rf "$dir/contents" "$dir/db.dump.tables" "$dir/databases" "$dir/database.sql" "$dir/database.options" "$dir/rights"
mkdir "$dir/databases"
sql -c "SELECT format('== warning: the database %I allows no connections, so it is not backed up', datname)
	FROM pg_database WHERE NOT datallowconn AND datname <> 'template0'"
# A limit of -2 marks a database whose DROP was interrupted.
databases=$(sql -c "SELECT CASE WHEN datname = current_database() THEN 'db' ELSE 'databases/' || oid END || '.dump ' || datname
	FROM pg_database WHERE datallowconn AND datconnlimit <> -2 AND datname <> 'template0' ORDER BY datname <> 'template1', oid")
# A role that is dropped during the dump may still own something in it. One that is created meanwhile may too.
roles_before=$(list_roles)
: >"$dir/contents.new"
while IFS= read -r line; do
	file=${line%% *} name=${line#* }
	if in_database "$name" dump_database "$dir/$file"; then
		printf '%s\n' "$line" >>"$dir/contents.new"
	elif [ "$(echo "SELECT count(*) FROM pg_database WHERE datname = :'name'" | sql -v name="$name")" != 0 ]; then
		fail "the database $name cannot be dumped"
	fi
done <<END
$databases
END
roles=$(list_roles)
[ "$roles" = "$roles_before" ] || roles="$(printf '%s\n' "$roles_before" | grep '^SELECT .* \\gexec$')
$roles"
printf '%s\n' "$roles" >"$dir/roles.sql"
(umask 077 && list_passwords >"$dir/passwords.new")
mv "$dir/passwords.new" "$dir/passwords"
(umask 077 && list_settings >"$dir/settings")
touch "$dir/contents.new"
mv "$dir/contents.new" "$dir/contents"
