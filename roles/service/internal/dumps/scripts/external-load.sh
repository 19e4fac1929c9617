# This script loads a dump into a second database. $2 is check or load, and $4 the number of connections. $3 is true if
# only a database without tables may be replaced. It prints warnings, and then the OIDs of both databases.
if_empty=$3 jobs=${4:-1} dump=$dir/db.dump

# foreign_sessions prints the roles whose connections to our database the switch could not end.
foreign_sessions() {
	value "SELECT string_agg(DISTINCT usename, ', ') FROM pg_stat_activity JOIN pg_roles r ON r.oid = usesysid
		WHERE datname = :'ours' AND NOT (SELECT rolsuper FROM pg_roles WHERE rolname = current_user)
			AND (rolsuper OR NOT (pg_has_role(usesysid, 'USAGE') OR pg_has_role('pg_signal_backend', 'USAGE')))"
}

prepared_transactions() { value "SELECT string_agg(quote_literal(gid), ', ') FROM pg_prepared_xacts WHERE database = :'ours'"; }

# lasting FUNCTION prints what a function finds throughout five seconds. A provider's monitoring connects only briefly.
lasting() {
	for pause in 1 1 1 2 0; do
		found=$("$1") || return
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

# entries PATTERN prints the entries of the dump whose kind matches.
entry='^[0-9]+; [0-9]+ [0-9]+'
entries() { LC_ALL=C grep -aE "$entry ($1) " "$work/entries" || :; }

# script_of PATTERN OPTION... prints the statements of those entries.
script_of() {
	entries "$1" >"$work/chosen"
	shift
	pg_restore -L "$work/chosen" -f "$work/script" "$@" "$dump"
	LC_ALL=C sed '/^SET transaction_timeout = 0;$/d' "$work/script"
}

# tolerate WHAT runs statements one by one, and warns of those that the server refuses.
tolerate() {
	psql -XAtqw -v target="$second" -o /dev/null 2>"$work/refused" || fail "$(tail -n 2 "$work/refused")"
	sed -n 's/.*ERROR:  //p' "$work/refused" | sort -u | head -n 5 | while IFS= read -r cause; do
		echo "$1: $cause"
	done
}

# create NAME TEMPLATE
create() {
	sql -v name="$1" -v template="$2" <<END
CREATE DATABASE :"name" TEMPLATE :"template" $options;
REVOKE ALL ON DATABASE :"name" FROM PUBLIC;
END
}

# create_extensions leaves those that need an administrator to the template, which is the start of each later restore.
create_extensions() {
	script_of SCHEMA $owners | in_database "$second" psql -XAtqw >/dev/null 2>&1
	script_of EXTENSION | grep -a '^CREATE EXTENSION ' >"$work/extensions" || :
	while IFS= read -r statement; do
		if said=$(in_database "$second" sql -v VERBOSITY=verbose -c "$statement" 2>&1 </dev/null); then continue; fi
		case $said in *' 42501: '*) ;; *) fail "the server refuses $statement $said" ;; esac
		[ "$source" != template0 ] || create "$template" template0 </dev/null
		schema=${statement##* WITH SCHEMA }
		[ "$schema" = 'pg_catalog;' ] || in_database "$template" sql -c "CREATE SCHEMA IF NOT EXISTS $schema" </dev/null
		fail "an extension needs an administrator, who must run this once in the database $template: ${statement%;} CASCADE"
	done <"$work/extensions"
}

# protected_tables prints the entries of the rows of an extension's tables to which the role cannot add.
protected_tables() {
	in_database "$second" sql -c "SELECT format(' TABLE DATA %s %s ', relnamespace::regnamespace, relname) FROM pg_class
		WHERE oid IN (SELECT unnest(extconfig) FROM pg_extension) AND relkind = 'r' AND NOT has_table_privilege(oid, 'INSERT')
		UNION ALL SELECT format(' SEQUENCE SET %s %s ', relnamespace::regnamespace, relname) FROM pg_class
		WHERE oid IN (SELECT unnest(extconfig) FROM pg_extension) AND relkind = 'S' AND NOT pg_has_role(relowner, 'USAGE')"
}

# choose_owners keeps the owners if the role may act for all of them. Otherwise it becomes the owner of everything.
choose_owners() {
	script_of 'TABLE|SEQUENCE|VIEW|MATERIALIZED VIEW|FUNCTION|PROCEDURE|AGGREGATE|TYPE|DOMAIN' --schema-only |
		sed -n 's/^ALTER .* OWNER TO \(.*\);$/\1/p' | sort -u >"$work/owners"
	owners=
	while IFS= read -r owner; do
		may=$(echo "SELECT pg_has_role(to_regrole(:'owner'), 'USAGE')" | sql -v owner="$owner")
		[ "$may" != t ] || continue
		owners=--no-owner
		echo "what belonged to the role $owner now belongs to $PGUSER"
	done <"$work/owners"
}

# run_pg_restore loads the entries in $work/rest, and prints its errors.
# From version 17 on it sets transaction_timeout. An older server refuses that, so it must not stop at an error there.
run_pg_restore() {
	stops=$(value "SELECT '--exit-on-error' FROM pg_settings WHERE name = 'transaction_timeout'")
	# The last statements of the load wait for the standbys, and so for all of these.
	if LC_ALL=C PGOPTIONS="$overrides -c synchronous_commit=off" in_database "$second" pg_restore -w -d '' $stops \
		--no-tablespaces --no-subscriptions --jobs "$jobs" -L "$work/rest" $owners "$dump" >"$work/said" 2>&1 </dev/null
	then
		return 0
	fi
	LC_ALL=C grep -avE 'transaction_timeout|while (PROCESSING|INITIALIZING)|errors ignored on restore|^$' "$work/said" &&
		return 1
	grep -q 'errors ignored on restore' "$work/said" # It has run to its end.
}

# Only an administrator may create an event trigger, or a publication of all tables. No row depends on them.
optional='EVENT TRIGGER|PUBLICATION|COMMENT - (EVENT TRIGGER|PUBLICATION)'

load_rows() {
	protected_tables >"$work/protected"
	LC_ALL=C grep -avE "$entry (SCHEMA|EXTENSION|ACL|DEFAULT ACL|COMMENT - (EXTENSION|SCHEMA)|$optional) " \
		"$work/entries" >"$work/rest"
	if [ -s "$work/protected" ]; then
		echo "rows that were added to the tables of an administrator's extension are not restored:" \
			"$(awk '{ print $3 "." $4 }' "$work/protected" | one_line)"
		grep -avF -f "$work/protected" "$work/rest" >"$work/allowed"
		mv "$work/allowed" "$work/rest"
	fi
	said=$(run_pg_restore) || fail "the dump cannot be loaded: $(printf '%s\n' "$said" | head -n 3 | cut -c1-200)"
}

check_tables() {
	has_contents || return 0
	printf '%s\n' "$accept_any_name" "$tables" | in_database "$second" sql >"$work/found"
	missing=$(cat "$dump.tables" "$work/found" "$work/found" | LC_ALL=C sort | LC_ALL=C uniq -u | head -n 10 | one_line)
	[ -z "$missing" ] || fail "the loaded database lacks these tables: $missing"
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

load() {
	check
	[ -e "$dump" ] || fail 'the snapshot is not a dump of backup: postgres'
	if has_contents && grep -q '^databases/' "$dir/contents"; then choose_database; fi
	pg_restore -l "$dump" >"$work/entries"
	drop_second_databases
	# The present database knows its settings best, unless a recovery has just created it.
	if [ "$old" != 0 ] && ! { [ "$if_empty" = true ] && [ -e "$dir/database.sql" ]; }; then
		options=$(database_options "$ours")
		database_statements "$ours" >"$work/database.sql"
	else
		options=$(cat "$dir/database.options" 2>/dev/null || :)
		cat "$dir/database.sql" >"$work/database.sql" 2>/dev/null || :
	fi
	source=$(value "SELECT coalesce(max(datname::text), 'template0') FROM pg_database
		WHERE datname = :'template' AND pg_has_role(datdba, 'USAGE')")
	second=${STEM}_restoring_$(value 'SELECT left(md5(random()::text || clock_timestamp()), 12)')
	create "$second" "$source"
	choose_owners
	create_extensions
	load_rows
	script_of 'COMMENT - SCHEMA' | in_database "$second" psql -XAtqw >/dev/null 2>&1
	script_of 'ACL|DEFAULT ACL' >"$work/grants"
	in_database "$second" tolerate 'a grant was not restored' <"$work/grants"
	script_of "$optional" $owners >"$work/optional"
	in_database "$second" tolerate 'an event trigger or a publication was not restored' <"$work/optional"
	check_tables
	in_database "$second" sql -c 'SET client_min_messages = error' -c ANALYZE
	tolerate 'a setting or a grant of the database was not carried over' <"$work/database.sql"
	new=$(echo "SELECT oid FROM pg_database WHERE datname = :'second'" | sql -v second="$second")
	echo "$old $new"
}

attempt "$2"
