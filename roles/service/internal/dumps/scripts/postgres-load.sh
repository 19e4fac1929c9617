# This script loads a dump into a new server. $2 is the snapshot's version if that is not the server's, and $3 the number of connections.
# It needs no transaction, because a restore that fails discards the server. A tablespace would lie outside of the volumes.
other_version=$2 jobs=$3
# A new server would write each file of its WAL twice, first with zeros. Pages that reach the disk in bursts stall the commits of other servers.
PGOPTIONS="$PGOPTIONS -c synchronous_commit=off -c wal_init_zero=off -c backend_flush_after=1MB"
restore() { pg_restore -w --exit-on-error --no-tablespaces --jobs "$jobs" "$@" </dev/null; }

# create_missing_roles finds the roles that an old dump names but lacks, by loading its schema into a database of its own.
create_missing_roles() {
	while :; do
		sql -c 'CREATE DATABASE forgeyard_trial TEMPLATE template0'
		missing=$(pg_restore -w --schema-only --no-tablespaces --no-subscriptions -d forgeyard_trial "$dir/db.dump" 2>&1 |
			sed -n 's/.*ERROR:  role "\(.*\)" does not exist$/\1/p' | sort -u)
		sql -c 'DROP DATABASE forgeyard_trial WITH (FORCE)'
		[ -n "$missing" ] || return 0
		while IFS= read -r role; do
			echo 'CREATE ROLE :"role"' | sql -v role="$role"
			echo "== warning: this dump has no roles, so $role was created without a login"
		done <<END
$missing
END
	done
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
	restore -d '' "$dir/db.dump"
	exit
fi

in_database template1 sql -1 -f "$dir/roles.sql"
# The image has created some of the databases, perhaps with extensions. The dump creates them again, with their owners, locales and settings.
while IFS= read -r line; do
	file=${line%% *} name=${line#* } other=template1
	[ "$name" != template1 ] || other=postgres
	in_database $other sql -v name="$name" <<'END'
SELECT format('ALTER DATABASE %I IS_TEMPLATE false', datname), format('DROP DATABASE %I WITH (FORCE)', datname)
	FROM pg_database WHERE datname = :'name' \gexec
END
	restore --create -d $other "$dir/$file" || fail "the database $name cannot be loaded"
done <"$dir/contents"
