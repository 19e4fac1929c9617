# This follows postgres.sh in every script for a database elsewhere. The role is no superuser, and the server has other
# teams' databases. libpq's variables name the server and the database, and $STEM begins the names of those that we add.
#
# A dump has db.dump, db.dump.tables, roles.sql and contents, as postgres.sh describes them, and also:
#   database.options    the encoding and the locale, as options of CREATE DATABASE
#   database.sql        the settings and the grants of the database itself
#   rights              what list_rights has printed; older dumps lack it
ours=$PGDATABASE template=${STEM}_template
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# Without keepalives, a connection to a server that has lost its power would hang for hours.
printf '%s\n' '[forgeyard]' keepalives_idle=10 keepalives_interval=5 keepalives_count=4 tcp_user_timeout=60000 >"$work/service"
export PGSERVICEFILE="$work/service" PGSERVICE=forgeyard PGAPPNAME=forgeyard
if [ -n "${AUTHORITY_1:-}" ]; then
	printf %s "$AUTHORITY_1" "${AUTHORITY_2:-}" "${AUTHORITY_3:-}" >"$work/authority.pem"
	export PGSSLROOTCERT="$work/authority.pem"
	# libpq's other modes go on without TLS if the certificate is wrong.
	case ${PGSSLMODE:-} in '' | allow | prefer) export PGSSLMODE=verify-ca ;; esac
fi

one_line() { tr -s '\n\t ' '   ' | cut -c1-900; }
interrupted() { echo "error: $*" >&2; exit 75; }
refuse_pooler() {
	fail "the URL is that of a pooler that does not keep sessions apart, such as PgBouncer in transaction mode;" \
		"store the server's direct URL"
}

# value QUERY prints the answer of the present database. The query may use :'ours', :'stem' and :'template'.
value() { printf '%s\n' "$1" | sql -v ours="$ours" -v stem="$STEM" -v template="$template"; }

# refuse_connection ERROR ends a script whose first connection has failed.
refuse_connection() {
	cause=$(printf %s "$1" | one_line)
	case $cause in
	*'unsupported startup parameter'*) refuse_pooler ;;
	*'root certificate file'* | *'certificate verify failed'*)
		fail "the server's certificate cannot be verified; put its authority into external.authority: $cause" ;;
	*'authentication failed'* | *'does not exist'* | *'permission denied'* | *'pg_hba.conf'* | *'does not match host'* | \
		*'invalid '*' value'*)
		fail "the server refuses the URL: $cause" ;;
	esac
	interrupted "the server cannot be reached: $cause"
}

# check_session refuses a pooler that gives one backend to two sessions, or two backends to one. A busy pooler can pass
# one round by chance, and pg_dump would then leave its empty search_path in one of the application's connections.
check_session() {
	pids=$(for _ in 1 2 3 4 5 6 7 8; do
		printf '%s\n' 'SELECT pg_backend_pid();' 'SELECT pg_backend_pid();' \
			'\! psql -XAtqw -c "SELECT -pg_backend_pid()" </dev/null' 'SELECT pg_backend_pid();'
	done | sql 2>&1) || refuse_connection "$pids"
	[ "$(printf '%s\n' "$pids" | grep -cx -e '-[0-9][0-9]*')" = 8 ] || refuse_connection "$pids"
	own=$(printf '%s\n' "$pids" | grep -x '[0-9][0-9]*' | sort -u)
	case $own in *[!0-9]*) refuse_pooler ;; esac
	if printf '%s\n' "$pids" | grep -qx -e "-$own"; then refuse_pooler; fi
}

# leave_database makes a database the present one that is not ours, because no session can rename its own.
# On a server that opens no other to the role, it creates an empty one for that.
leave_database() {
	for PGDATABASE in postgres template1 defaultdb "${STEM}_maintenance"; do
		[ "$PGDATABASE" != "$ours" ] || continue
		if refusal=$(sql -c SELECT 2>&1); then return 0; fi
		case $refusal in *'database "'*) ;; *) refuse_connection "$refusal" ;; esac
	done
	refusal=$(in_database "$ours" value "SELECT format('CREATE DATABASE %I TEMPLATE template0', :'stem' || '_maintenance')
		\\gexec" 2>&1) && return
	fail "the role needs another database than $ours, from which that is renamed; have an administrator run:" \
		"ALTER ROLE \"$PGUSER\" CREATEDB ($(printf %s "$refusal" | one_line))"
}

# lacking_rights prints the statements that the role needs before it can create and rename databases.
lacking_rights() {
	value "SELECT concat_ws('; ', CASE WHEN NOT rolcreatedb THEN format('ALTER ROLE %I CREATEDB', rolname) END,
			(SELECT format('ALTER DATABASE %I OWNER TO %I', datname, rolname) FROM pg_database
				WHERE datname = :'ours' AND NOT pg_has_role(datdba, 'USAGE')))
		FROM pg_roles WHERE rolname = current_user AND NOT rolsuper"
}

# database_options NAME prints the encoding and the locale of a database. The columns differ between versions.
database_options() {
	sql -v name="$1" <<'END'
SELECT concat(format('ENCODING %L LC_COLLATE %L LC_CTYPE %L', pg_encoding_to_char(encoding), datcollate, datctype),
		CASE j->>'datlocprovider' WHEN 'c' THEN ' LOCALE_PROVIDER libc'
			WHEN 'i' THEN format(' LOCALE_PROVIDER icu ICU_LOCALE %L', coalesce(j->>'datlocale', j->>'daticulocale'))
			WHEN 'b' THEN format(' LOCALE_PROVIDER builtin BUILTIN_LOCALE %L', j->>'datlocale') END,
		' ICU_RULES ' || quote_literal(j->>'daticurules'))
	FROM pg_database d, to_jsonb(d) j WHERE datname = :'name';
END
}

# database_statements NAME prints the statements that give the database :"target" the settings and grants of another.
database_statements() {
	sql -v name="$1" <<'END'
SELECT oid AS id, datdba AS owner FROM pg_database WHERE datname = :'name' \gset
-- The settings that are lists of names need a literal for each name.
SELECT format('ALTER %sDATABASE :"target" SET %I TO %s;', 'ROLE ' || nullif(setrole, 0)::regrole || ' IN ', name,
		CASE WHEN name IN ('search_path', 'temp_tablespaces', 'session_preload_libraries', 'local_preload_libraries') THEN
			(SELECT coalesce(string_agg(quote_literal(coalesce(replace(item[1], '""', '"'), item[2])), ', '), '''''')
				FROM regexp_matches(value, '"((?:[^"]|"")*)"|([^,\s]+)', 'g') item)
		ELSE quote_literal(value) END)
	FROM pg_db_role_setting, unnest(setconfig) setting, split_part(setting, '=', 1) name, substr(setting, length(name) + 2) value
	WHERE setdatabase = :id ORDER BY 1;
SELECT format('GRANT %s ON DATABASE :"target" TO %s%s;', privilege_type,
		CASE WHEN grantee = 0 THEN 'PUBLIC' ELSE grantee::regrole::text END, CASE WHEN is_grantable THEN ' WITH GRANT OPTION' END)
	FROM pg_database, aclexplode(coalesce(datacl, acldefault('d', datdba))) WHERE oid = :id AND grantee <> datdba ORDER BY 1;
SELECT format('ALTER DATABASE :"target" CONNECTION LIMIT %s;', datconnlimit) FROM pg_database WHERE oid = :id;
SELECT format('COMMENT ON DATABASE :"target" IS %L;', description) FROM pg_shdescription
	WHERE (objoid, classoid) = (:id, 'pg_database'::regclass);
SELECT format('ALTER DATABASE :"target" OWNER TO %s;', :owner::regrole) WHERE pg_get_userbyid(:owner) <> current_user;
END
}

server_identity() { value 'SELECT extract(epoch FROM pg_postmaster_start_time()), pg_is_in_recovery()' 2>/dev/null; }

# attempt FUNCTION runs a step of a restore. If that fails while the server restarts or fails over, it may be repeated.
attempt() {
	leave_database
	check_session
	identity=$(server_identity) || interrupted 'the server has closed the connection'
	[ "${identity#*|}" = f ] || interrupted 'the server is a standby, which takes no writes'
	set +e
	(set -e; "$1") 2>"$work/errors"
	status=$?
	set -e
	[ $status != 0 ] || return 0
	cause=$(sed '/^== /d; s/^error: //' "$work/errors" | tail -n 6 | one_line)
	[ "$(server_identity || :)" = "$identity" ] || interrupted "the server has restarted or failed over: $cause"
	echo "error: $cause" >&2
	[ $status = 76 ] || status=1
	exit $status
}

oid_of_ours() { value "SELECT coalesce(max(oid::bigint), 0) FROM pg_database WHERE datname = :'ours'"; }

# second_databases selects the databases into which a restore or a rehearsal has loaded. $purposes may narrow that.
second_databases() {
	echo "FROM pg_database WHERE starts_with(datname, :'stem' || '_') AND pg_has_role(datdba, 'USAGE')
		AND substr(datname, length(:'stem') + 2) ~ '^(${purposes:-restoring|drilling})_[0-9a-f]{12}\$'"
}

# end_connections OIDS ends those sessions in the databases that the role may end.
end_connections() {
	sql -c "DO \$\$ DECLARE backend int; BEGIN
		FOR backend IN SELECT pid FROM pg_stat_activity WHERE datid IN ($1) LOOP
			BEGIN PERFORM pg_terminate_backend(backend); EXCEPTION WHEN insufficient_privilege THEN END;
		END LOOP; END \$\$" 2>/dev/null
}

# WITH (FORCE) is refused while autovacuum works in the database, whereas a plain DROP ends autovacuum itself.
drop_second_databases() {
	oids=$(value "SELECT string_agg(oid::text, ', ') $(second_databases)")
	[ -n "$oids" ] || return 0
	end_connections "$oids"
	value "SELECT format('DROP DATABASE IF EXISTS %I', datname) $(second_databases) \\gexec"
}

# refuse_survivor ends a recovery that would replace tables.
refuse_survivor() {
	found=$(in_database "$ours" value "SELECT count(*) FROM ($tables) found")
	[ "$found" != 0 ] || return 0
	echo "error: the database $ours has tables, so it was left as it is" >&2
	exit 76
}

# replication_obstacle prints why a restore would leave a subscriber or a publisher with the old database, or nothing.
replication_obstacle() {
	value "SELECT format('the database %s has %s, which would stay with the old data', :'ours', string_agg(what, ', '))
		FROM (SELECT 'the logical slot ' || slot_name FROM pg_replication_slots WHERE database = :'ours'
			UNION ALL SELECT 'the subscription ' || subname FROM pg_subscription
				WHERE subdbid = (SELECT oid FROM pg_database WHERE datname = :'ours')) found (what) HAVING count(*) > 0"
}

refuse_replication() {
	found=$(replication_obstacle)
	[ -z "$found" ] || fail "$found; drop that first"
}

# rights_query prints a query for the owner and the grants of each object. Ownership is the privilege OWNER. Of an
# extension's objects it has only the grants that were added, and the statement that creates the extension.
rights_query() {
	cat <<'END'
WITH objects (class, id, part, field, kind, owner, acl, defaults) AS (
	SELECT tableoid, oid, 0, '', CASE relkind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END, relowner, relacl,
			acldefault(CASE relkind WHEN 'S' THEN 's' ELSE 'r' END::"char", relowner)
		FROM pg_class WHERE relkind IN ('r', 'p', 'v', 'm', 'f', 'S') AND oid >= 16384
	UNION ALL SELECT c.tableoid, c.oid, attnum, attname::text, 'TABLE', relowner, attacl, NULL
		FROM pg_attribute JOIN pg_class c ON c.oid = attrelid WHERE attacl IS NOT NULL AND c.oid >= 16384
	UNION ALL SELECT tableoid, oid, 0, '', 'ROUTINE', proowner, proacl, acldefault('f', proowner)
		FROM pg_proc WHERE oid >= 16384
	UNION ALL SELECT tableoid, oid, 0, '', 'TYPE', typowner, typacl, acldefault('T', typowner)
		FROM pg_type WHERE oid >= 16384
	UNION ALL SELECT tableoid, oid, 0, '', 'SCHEMA', nspowner, nspacl, acldefault('n', nspowner)
		FROM pg_namespace WHERE nspname !~ '^pg_' AND nspname <> 'information_schema'
	UNION ALL SELECT tableoid, oid, 0, '', 'DATABASE', datdba, datacl, acldefault('d', datdba)
		FROM pg_database WHERE datname = current_database()
	UNION ALL SELECT 'pg_largeobject'::regclass::oid, oid, 0, '', 'LARGE OBJECT', lomowner, lomacl, NULL
		FROM pg_largeobject_metadata
	UNION ALL SELECT classid, objid, 0, '', NULL, refobjid, NULL, NULL FROM pg_shdepend
		WHERE dbid = (SELECT oid FROM pg_database WHERE datname = current_database()) AND deptype = 'o'
			AND classid = ANY ('{pg_statistic_ext, pg_collation, pg_operator, pg_ts_config, pg_ts_dict,
				pg_publication, pg_foreign_server}'::regclass[])
)
SELECT id, coalesce(kind, upper(replace(type, ' object', ''))) AS kind,
	CASE kind WHEN 'DATABASE' THEN '' ELSE identity END AS name, field,
	CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END AS grantee, privilege, grantable,
	CASE WHEN e.oid IS NULL THEN '' ELSE format('CREATE EXTENSION IF NOT EXISTS %I WITH SCHEMA %s CASCADE;',
		extname, extnamespace::regnamespace) END AS extension
FROM objects
	LEFT JOIN pg_depend d ON (d.classid, d.objid, d.deptype) = (class, id, 'e')
	LEFT JOIN pg_extension e ON e.oid = d.refobjid
	LEFT JOIN pg_init_privs i ON (i.classoid, i.objoid, i.objsubid) = (class, id, part),
	pg_identify_object(class, id, 0),
	LATERAL (SELECT owner, 'OWNER', false WHERE part = 0
		UNION ALL SELECT grantee, privilege_type, is_grantable FROM aclexplode(coalesce(acl, defaults))
			WHERE e.oid IS NULL OR NOT coalesce(coalesce(initprivs, defaults)
				@> makeaclitem(grantee, grantor, privilege_type, is_grantable), false)
	) rights (grantee, privilege, grantable)
WHERE coalesce(schema, '') !~ '^pg_temp' AND identity IS NOT NULL AND (class = 'pg_class'::regclass
	OR NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = (class, id, 'i')))
END
}

list_rights() {
	printf '%s\n' "$accept_any_name" 'SET jit = off;' \
		"COPY (SELECT kind, name, field, grantee, privilege, grantable, extension FROM ($(rights_query)) r) TO STDOUT" | sql
}

