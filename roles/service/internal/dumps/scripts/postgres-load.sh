# This script loads a dump into a new server. $2 is the snapshot's version if that is not the server's, and $3 the number of connections.
# It needs no transaction, because a restore that fails discards the server. A tablespace would lie outside of the volumes.
# For the drill of a database elsewhere, $4 is the script of its restore; see postgres-standin.sh.
other_version=$2 jobs=$3
# A new server would write each file of its WAL twice, first with zeros. Pages that reach the disk in bursts stall the commits of other servers.
overrides="$overrides -c synchronous_commit=off -c wal_init_zero=off -c backend_flush_after=1MB"
PGOPTIONS="$overrides -c search_path=pg_catalog"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
: >"$work/report"

# drop_database NAME also sets $other to a database from which that one can be created.
drop_database() {
	other=template1
	[ "$1" != template1 ] || other=postgres
	in_database "$other" sql -v name="$1" <<'END'
SELECT format('ALTER DATABASE %I IS_TEMPLATE false', datname), format('DROP DATABASE %I WITH (FORCE)', datname)
	FROM pg_database WHERE datname = :'name' \gexec
END
}

# finish prints the warnings last, because the keeper reads only the end of the output.
finish() {
	awk 'NR <= 15 { print "== warning: " $0 }
		END { if (NR > 15) print "== warning: there are " NR - 15 " more warnings" }' "$work/report"
	exit
}

# create_missing_roles finds the roles that an old dump names but lacks, by loading its schema into a database of its own.
create_missing_roles() {
	: >"$work/roles"
	while :; do
		sql -c 'CREATE DATABASE forgeyard_trial TEMPLATE template0'
		missing=$(pg_restore -w --schema-only --no-tablespaces --no-subscriptions -d forgeyard_trial "$dir/db.dump" 2>&1 |
			sed -n 's/.*ERROR:  role "\(.*\)" does not exist$/\1/p' | sort -u)
		sql -c 'DROP DATABASE forgeyard_trial WITH (FORCE)'
		[ -n "$missing" ] || break
		while IFS= read -r role; do
			echo 'CREATE ROLE :"role"' | sql -v role="$role"
			printf '%s\n' "$role" >>"$work/roles"
		done <<END
$missing
END
	done
	summarize 'this dump has no roles, so these were created without a login' <"$work/roles" >>"$work/report"
}

# adopt NAME makes a database the one that the server's URL names. Its superuser finds names as their owner did.
adopt() {
	if [ "$1" != "$PGDATABASE" ]; then
		drop_database "$PGDATABASE"
		echo 'ALTER DATABASE :"name" RENAME TO :"own"' | in_database template1 sql -v name="$1" -v own="$PGDATABASE"
	fi
	{ use_own_search_path && echo 'ALTER ROLE :"role" IN DATABASE :"own" SET search_path FROM CURRENT'; } |
		sql -v role="$PGUSER" -v own="$PGDATABASE"
}

# lacks_locale reports whether this server cannot create a database like the one elsewhere, whose system is another.
# It then sets $options, which keep the encoding and take the locale C. That fits every encoding.
lacks_locale() {
	options=$(cat "$dir/database.options")
	if refusal=$(in_database "$other" sql -c "CREATE DATABASE forgeyard_trial TEMPLATE template0 $options" \
		-c 'DROP DATABASE forgeyard_trial' 2>&1 </dev/null); then return 1; fi
	case $refusal in *locale* | *ICU*) ;; *) return 1 ;; esac
	printf '%s\n' "the image lacks the database's locale, so text is sorted by its bytes here: $options" >>"$work/report"
	options="${options%% LC_COLLATE *} LOCALE 'C'"
}

# The image has created some of the databases, perhaps with extensions. The dump creates them again, with their owners,
# locales and settings. A dump without a list of databases has none of that, and is first tried in the image's own.
# shellcheck disable=SC2317 # The loader calls it.
create_target() {
	has_contents || $second_way || return 0
	drop_database "$target"
	if ! has_contents; then
		echo 'CREATE DATABASE :"name" TEMPLATE template0' | in_database "$other" sql -v name="$target"
	elif $changes_locale; then
		{ printf '%s\n' "CREATE DATABASE :\"target\" TEMPLATE template0 $options;" && cat "$dir/database.sql"; } |
			in_database "$other" sql -v target="$target"
	else
		# These entries are the database itself, with its settings, its comment and its grants.
		pg_restore --create -l "$archive" | LC_ALL=C grep -aE '^[0-9; ]+([A-Z ]+ - )?DATABASE ' |
			PGOPTIONS=$overrides pg_restore -w --exit-on-error --no-tablespaces \
				--create -d "$other" -L /dev/stdin "$archive" || fail "the database $target cannot be created"
	fi
}

# load NAME FILE
load() {
	target=$1 second_way=false changes_locale=false other=template1
	if has_contents && is_of_elsewhere && lacks_locale; then changes_locale=true; fi
	load_database "$2"
	NAME=$1 awk '{ print "in the database " ENVIRON["NAME"] ", " $0 }' "$work/warnings" "$work/refused" >>"$work/report"
}

last=$dir/db.dump
if has_contents; then last=$dir/contents; fi
# Another dump command may have written its own file beside an outdated db.dump.
if [ ! -e "$last" ] || { [ -n "$other_version" ] && [ -n "$(find "$dir" -type f -size +0 -newer "$last")" ]; }; then
	fail "the snapshot is not a dump of backup: postgres; restore it with the load command of its own version: --version ${other_version:-VERSION}"
fi
await_server

if ! has_contents; then
	create_missing_roles
	load "$PGDATABASE" "$dir/db.dump"
	finish
fi
if [ -n "${4:-}" ] && is_of_elsewhere; then
	load_as_stand_in "$4"
	finish
fi

in_database template1 sql -1 -f "$dir/roles.sql"
while IFS= read -r line; do
	name=${line#* }
	load "$name" "$dir/${line%% *}" </dev/null
done <"$dir/contents"
if is_of_elsewhere; then adopt "$name"; fi
finish
