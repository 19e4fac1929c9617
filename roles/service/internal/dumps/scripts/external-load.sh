# This script loads a dump into a second database. $2 is check, load or rehearse, and $4 the number of connections.
# $3 is true if only a database without tables may be replaced. It prints warnings, and then the OIDs of both
# databases, or after a rehearsal the description of the server's roles.
if_empty=$3 jobs=${4:-1} dump=$dir/db.dump purpose=restoring
to_become="CASE WHEN current_setting('server_version_num')::int >= 160000 THEN 'SET' ELSE 'MEMBER' END"

# foreign_sessions [CONDITION] prints the roles whose connections to our database the switch could not end.
foreign_sessions() {
	value "SELECT string_agg(DISTINCT usename, ', ') FROM pg_stat_activity JOIN pg_roles r ON r.oid = usesysid
		WHERE datname = :'ours' AND NOT (SELECT rolsuper FROM pg_roles WHERE rolname = current_user) AND ${1:-true}
			AND (rolsuper OR NOT (pg_has_role(usesysid, 'USAGE') OR pg_has_role('pg_signal_backend', 'USAGE')))"
}

prepared_transactions() { value "SELECT string_agg(quote_literal(gid), ', ') FROM pg_prepared_xacts WHERE database = :'ours'"; }

# lasting COMMAND... prints what a command finds throughout five seconds. A provider's monitoring connects only briefly.
lasting() {
	for pause in 1 1 1 2 0; do
		found=$("$@") || return
		[ -n "$found" ] || return 0
		sleep $pause
	done
	echo "$found"
}

check() {
	old=$(oid_of_ours)
	[ "$if_empty" = false ] || [ "$old" = 0 ] || refuse_survivor
	statements=$(lacking_rights)
	[ -z "$statements" ] ||
		fail "the role may not create and rename databases; have an administrator run: $statements"
	refuse_replication
	prepared=$(lasting prepared_transactions)
	[ -z "$prepared" ] ||
		fail "the database $ours cannot be renamed before these prepared transactions are committed or rolled back: $prepared"
	roles=$(lasting foreign_sessions)
	[ -z "$roles" ] || fail "the switch could not end the connections of $roles; close them, or, unless they are a superuser's," \
		"have an administrator run: GRANT pg_signal_backend TO \"$PGUSER\""
}

# create NAME TEMPLATE
create() {
	sql -v name="$1" -v template="$2" <<END
CREATE DATABASE :"name" TEMPLATE :"template" $options;
REVOKE ALL ON DATABASE :"name" FROM PUBLIC;
END
}

# A role may change its own settings, so one that we cannot administer is asked to.
set_properties() {
	cat <<END
CREATE FUNCTION pg_temp.become(role regrole) RETURNS text LANGUAGE sql AS \$\$
	SELECT set_config('role', pg_get_userbyid(role), false) FROM pg_roles
	WHERE rolname = current_user AND pg_has_role(role::oid, $to_become) AND NOT rolsuper
		AND NOT (rolcreaterole AND ($to_become = 'MEMBER' OR pg_has_role(role::oid, 'MEMBER WITH ADMIN OPTION'))) \$\$;
END
	become="SELECT pg_temp.become(to_regrole($quote\\1$quote));"
	sed -E "s/^ALTER ROLE ((\"[^\"]*\")+|[^ ]+) IN DATABASE .*;\$/$become & RESET ROLE;/"
}

# The second way of the load needs the search paths. The other settings could hinder it, so they come last.
create_target() {
	drop_second_databases
	target=${STEM}_${purpose}_$(value 'SELECT left(md5(random()::text || clock_timestamp()), 12)')
	create "$target" "$source"
	if grep -aE '^ALTER .*DATABASE :"target" SET search_path TO .*;$' "$work/database.sql" >"$work/paths"; then
		set_properties <"$work/paths" | try_each
	fi
}

# lacking_memberships prints the statements that let the role act for the owners in $work/strangers, and for each
# present one whose objects a role that logs in would lose.
lacking_memberships() {
	sql -v ours="$ours" <<END
WITH lacking AS (
	SELECT r.oid FROM pg_roles r
	WHERE NOT (pg_has_role(r.oid, 'USAGE') AND pg_has_role(r.oid, $to_become))
		AND (r.oid IN (0$(sed 's/^/, /' "$work/strangers" | tr -d '\n')) OR r.oid IN (
			SELECT refobjid FROM pg_shdepend JOIN pg_database d ON d.oid = dbid AND datname = :'ours'
			WHERE deptype = 'o' AND (classid, objid) <> ('pg_namespace'::regclass, 2200)
				AND classid <> ALL ('{pg_extension, pg_default_acl, pg_user_mapping}'::regclass[])
		) AND EXISTS (SELECT FROM pg_roles l WHERE rolcanlogin AND NOT rolsuper AND NOT pg_has_role(l.oid, current_user, 'USAGE')
			AND (pg_has_role(l.oid, r.oid, 'USAGE') OR pg_has_role(l.oid, r.oid, $to_become))))
)
SELECT concat_ws('; ', 'GRANT ' || (SELECT string_agg(oid::regrole::text, ', ' ORDER BY oid) FROM lacking)
			|| format(' TO %I', rolname) || CASE $to_become WHEN 'SET' THEN ' WITH INHERIT TRUE, SET TRUE' ELSE '' END,
		CASE WHEN $to_become = 'MEMBER' AND NOT rolinherit THEN format('ALTER ROLE %I INHERIT', rolname) END)
	FROM pg_roles WHERE rolname = current_user AND EXISTS (SELECT FROM lacking);
END
}

# refuse_needs names everything that an administrator must run: the statements in $work/general anywhere, and those in
# $work/needs in the template, which is the start of each later restore.
refuse_needs() {
	lacking_memberships >>"$work/general"
	general=$(sed '/^$/d; s/$/;/' "$work/general" | paste -sd ' ' -) advice=''
	if [ -s "$work/needs" ]; then
		[ "$source" != template0 ] || create "$template" template0
		extension_schemas <"$work/needs" | in_database "$template" sql
		advice="${general:+; and} in the database $template: $(paste -sd ' ' "$work/needs")"
	fi
	advice="${general:+: ${general%;}}${advice%;}"
	if [ ${#advice} -gt 600 ]; then
		printf '%s\n' "an administrator must run$advice"
		advice=' the statements that the log of this task lists'
	fi
	losers=$(summarize 'these roles would lose rights' <"$work/losers")
	fail "${losers:+$losers; }a restore needs an administrator, who must run$advice"
}

# keep_rights compares the target's rights with those at the dump, and with those of the present database, for each
# object that it has. It grants what a role that logs in would lose, and notes for refuse_needs what it cannot.
keep_rights() {
	{
		printf '%s\n' "$accept_any_name"
		define_helpers
		cat <<END
SET jit = off;
CREATE TEMP VIEW rights AS $(rights_query);
CREATE TEMP TABLE held AS TABLE rights;
CREATE INDEX ON held (name, privilege);
CREATE TEMP TABLE wanted AS SELECT kind, name, field, grantee, privilege, grantable, extension FROM held LIMIT 0;
CREATE TEMP TABLE present (LIKE wanted);
END
		for list in wanted present; do
			echo "COPY $list FROM STDIN;"
			cat "$work/$list"
			printf '%s\n' '\.'
		done
		cat <<END
-- An object has only one owner. The present one is the role that the applications have now.
DELETE FROM wanted w USING present p WHERE (w.kind, w.name, w.privilege, p.privilege) = (p.kind, p.name, 'OWNER', 'OWNER');
INSERT INTO wanted TABLE present;
DELETE FROM wanted WHERE privilege = 'OWNER' AND extension <> ''
	OR privilege = 'MAINTAIN' AND current_setting('server_version_num')::int < 170000;
ANALYZE held, wanted;
-- A role that logs in uses a right as itself, or after SET ROLE as its grantee.
CREATE TEMP VIEW lost AS
	SELECT DISTINCT m.*, l.rolname AS loser, o.extension,
		m.kind || ' ' || coalesce(nullif(m.name, ''), quote_ident(current_database())) AS object
	FROM (SELECT kind, name, field, grantee, privilege, grantable FROM wanted
			EXCEPT SELECT kind, name, field, grantee, privilege, grantable FROM held) m
		JOIN held o ON (o.kind, o.name, o.privilege) = (m.kind, m.name, 'OWNER')
		JOIN pg_roles l ON rolcanlogin AND NOT rolsuper,
		LATERAL (VALUES
			(CASE WHEN m.grantee = 'PUBLIC' OR pg_has_role(l.oid, to_regrole(m.grantee), 'USAGE') THEN l.oid END),
			(CASE WHEN pg_has_role(l.oid, to_regrole(m.grantee), $to_become) THEN to_regrole(m.grantee)::oid END)
		) acts (actor)
	WHERE actor IS NOT NULL
		AND (m.field = '' OR EXISTS (SELECT FROM pg_attribute WHERE (attrelid, attname) = (o.id, m.field)))
		AND NOT EXISTS (SELECT FROM held h WHERE (h.kind, h.name, h.privilege) = (m.kind, m.name, m.privilege)
			AND h.field IN ('', m.field) AND (h.grantable OR h.grantee = o.grantee OR NOT m.grantable)
			AND (h.grantee = 'PUBLIC' OR pg_has_role(actor, to_regrole(h.grantee), 'USAGE')));
END
		cat <<'END'
CREATE TEMP VIEW grants AS
	SELECT extension, format('GRANT %s ON %s TO %s%s', string_agg(DISTINCT privilege
		|| CASE field WHEN '' THEN '' ELSE format(' (%I)', field) END, ', '), object, grantee,
		CASE WHEN grantable THEN ' WITH GRANT OPTION' END) AS statement
	FROM lost WHERE privilege <> 'OWNER' GROUP BY extension, object, grantee, grantable;
SELECT EXISTS (SELECT FROM lost) AS differs \gset
\if :differs
	SET client_min_messages = error;
	-- A table comes before its sequences, and they before their schema.
	SELECT format('SELECT %L WHERE pg_temp.give(%L, %L)', format('ran ALTER %s OWNER TO %s', object, grantee), object, grantee)
		FROM lost WHERE privilege = 'OWNER' GROUP BY object, grantee ORDER BY object DESC \gexec
	TRUNCATE held;
	INSERT INTO held TABLE rights;
	CREATE TEMP TABLE tried AS TABLE grants;
	SELECT format('SELECT 1 WHERE pg_temp.attempt(%L) = %L', statement, '') FROM tried \gexec
	TRUNCATE held;
	INSERT INTO held TABLE rights;
	SELECT 'ran ' || statement FROM (TABLE tried EXCEPT TABLE grants) done ORDER BY 1;
	SELECT DISTINCT 'losers ' || loser FROM lost ORDER BY 1;
	SELECT DISTINCT 'strangers ' || to_regrole(grantee)::oid FROM lost WHERE privilege = 'OWNER';
	SELECT 'needs ' || extension FROM grants WHERE extension <> ''
	UNION SELECT 'needs ' || statement || ';' FROM grants
	UNION SELECT format('needs GRANT ALL ON SCHEMA %s TO %I WITH GRANT OPTION;', home, current_user)
		FROM lost, pg_temp.schema_of(object) home
		WHERE privilege = 'OWNER' AND NOT has_schema_privilege(home::oid, 'CREATE WITH GRANT OPTION')
			AND NOT has_schema_privilege(to_regrole(grantee)::oid, home::oid, 'CREATE')
	UNION SELECT format('needs ALTER SCHEMA %s OWNER TO %s;', name, grantee) FROM lost JOIN pg_namespace
		ON (kind, name, privilege) = ('SCHEMA', quote_ident(nspname), 'OWNER') AND NOT pg_has_role(nspowner, 'USAGE')
	ORDER BY 1;
\endif
END
	} | on_target psql -XAtq -v ON_ERROR_STOP=1 >"$work/compared"
	for list in losers strangers needs; do
		LC_ALL=C sed -n "s/^$list //p" "$work/compared" >"$work/$list"
	done
	LC_ALL=C sed -n 's/^ran //p' "$work/compared" |
		summarize 'so that no role loses a right, the restore has run' >>"$work/warnings"
}

# choose_database takes one database from the snapshot of a whole server: the one with our name, or else the image's own.
choose_database() {
	chosen=$(sed -n 's/^db.dump //p' "$dir/contents") others=
	while IFS= read -r line; do
		case ${line#* } in
		"$chosen" | template1 | postgres) ;;
		"$ours") dump=$dir/${line%% *} chosen=$ours others=true ;;
		*) others=true ;;
		esac
	done <"$dir/contents"
	[ -z "$others" ] || echo "the snapshot is of a whole server, and only its database $chosen is restored"
}

# prepare_notes empties the lists of what the roles have, and of what an administrator must do.
prepare_notes() {
	for list in wanted present general needs losers strangers; do : >"$work/$list"; done
	source=$(value "SELECT coalesce(max(datname::text), 'template0') FROM pg_database
		WHERE datname = :'template' AND pg_has_role(datdba, 'USAGE')")
}

# fill loads $dump into a second database, and prints the warnings.
fill() {
	# The present database knows its settings and its rights best, unless a recovery has just created it.
	if [ "$old" != 0 ] && ! { [ "$if_empty" = true ] && [ -e "$dir/database.sql" ]; }; then
		has_present=true options=$(database_options "$ours")
		database_statements "$ours" >"$work/database.sql"
	else
		has_present=false options=$(cat "$dir/database.options" 2>/dev/null || :)
		cat "$dir/database.sql" >"$work/database.sql" 2>/dev/null || :
	fi
	load_database "$dump" --no-subscriptions
	analysis | run_script
	set_properties <"$work/database.sql" | tolerate 'settings or grants of the database were not carried over'
	if $has_present; then in_database "$ours" list_rights >"$work/present"; fi
	keep_rights
	if [ -s "$work/losers" ] || grep -q . "$work/general"; then refuse_needs; fi
	cat "$work/warnings" "$work/refused"
}

load() {
	check
	[ -e "$dump" ] || fail 'the snapshot is not a dump of backup: postgres'
	if has_contents && grep -q '^databases/' "$dir/contents"; then choose_database; fi
	prepare_notes
	# A dump command that does not record the rights leaves the list of an earlier dump behind.
	if [ -e "$dir/rights" ] && [ -z "$(find "$dump" -newer "$dir/rights")" ]; then cp "$dir/rights" "$work/wanted"; fi
	fill
	if has_contents; then check_tables "$target" "$dump.tables"; fi
	# This change of nothing waits for the standbys, and so for the whole load.
	new=$(printf '%s\n' 'ALTER DATABASE :"target" ALLOW_CONNECTIONS true;' \
		"SELECT oid FROM pg_database WHERE datname = :'target'" | sql -v target="$target")
	echo "$old $new"
}

# describe_roles prints one line with what postgres-standin.sh needs. It has no password.
describe_roles() {
	sql -v ours="$ours" <<'END'
SELECT jsonb_build_object('role', current_user, 'owner', pg_get_userbyid(datdba),
	'roles', ARRAY(SELECT jsonb_build_object('name', rolname, 'super', rolsuper,
			'options', concat_ws(' ', CASE WHEN rolsuper THEN 'SUPERUSER' END, CASE WHEN rolcanlogin THEN 'LOGIN' END,
				CASE WHEN rolcreatedb THEN 'CREATEDB' END, CASE WHEN rolcreaterole THEN 'CREATEROLE' END,
				CASE WHEN rolbypassrls THEN 'BYPASSRLS' END, CASE WHEN rolinherit THEN 'INHERIT' ELSE 'NOINHERIT' END),
			'path', (SELECT substring(s FROM '^search_path=(.*)') FROM unnest(rolconfig) s WHERE s ~ '^search_path='))
		FROM pg_roles WHERE rolname !~ '^pg_'),
	'members', ARRAY(SELECT jsonb_build_object('role', pg_get_userbyid(roleid), 'member', pg_get_userbyid(member),
			'options', coalesce('WITH ADMIN ' || bool_or(admin_option) || ', SET ' || bool_or((j->>'set_option')::boolean)
				|| ', INHERIT ' || bool_or((j->>'inherit_option')::boolean),
				CASE WHEN bool_or(admin_option) THEN 'WITH ADMIN OPTION' END))
		FROM pg_auth_members m, to_jsonb(m) j WHERE pg_get_userbyid(member) !~ '^pg_' GROUP BY roleid, member))
FROM pg_database WHERE datname = :'ours';
END
}

# rehearse restores the present database without its rows, which would need room, and drops the result.
rehearse() {
	old=$(oid_of_ours) purpose=drilling purposes=drilling dump=$work/schema
	[ "$old" != 0 ] || fail "the server has no database $ours"
	prepare_notes
	lacking_rights >"$work/general"
	roles=$(lasting foreign_sessions 'NOT rolsuper')
	[ -z "$roles" ] || value "SELECT format('GRANT pg_signal_backend TO %I', current_user)" >>"$work/general"
	may_create=$(value 'SELECT rolcreatedb OR rolsuper FROM pg_roles WHERE rolname = current_user')
	[ "$may_create" = t ] || refuse_needs
	(unset PGCLIENTENCODING && in_database "$ours" pg_dump -w -Fc -Z0 --schema-only -f "$dump")
	trap drop_second_databases EXIT
	fill
	obstacle=$(replication_obstacle)
	[ -z "$obstacle" ] || echo "$obstacle, so a restore is refused until you drop that"
	describe_roles
}

attempt "$2"
