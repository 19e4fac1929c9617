# This script loads a dump into a new server. $2 is the snapshot's version if that is not the server's, and $3 the number of connections.
# It needs no transaction, because a restore that fails discards the server. A tablespace would lie outside of the volumes.
other_version=$2 jobs=$3
# A new server would write each file of its WAL twice, first with zeros. Pages that reach the disk in bursts stall the commits of other servers.
overrides="$overrides -c synchronous_commit=off -c wal_init_zero=off -c backend_flush_after=1MB"
PGOPTIONS="$overrides -c search_path=pg_catalog"
warnings=

# restore keeps the default search path, which the script of an extension such as PostGIS's geocoder needs.
restore() { PGOPTIONS=$overrides pg_restore -w --exit-on-error --no-tablespaces "$@" </dev/null; }

# load_quickly NAME ARGUMENT... runs pg_restore. It returns 1 if the server has refused a statement.
load_quickly() {
	loading=$1
	shift
	if said=$(restore --jobs "$jobs" "$@" 2>&1); then return 0; fi
	cause=$(printf '%s\n' "$said" | grep -v '^pg_restore: while PROCESSING' | head -n 3 | cut -c1-200 | tr '\n' ' ')
	case $said in
	*'No space left on device'*) ;;
	*'ERROR:  '*)
		echo "== the database $loading is loaded again in another way, after: $cause"
		return 1
		;;
	esac
	fail "the database $loading cannot be loaded: $cause"
}

# drop_database NAME also sets $other to a database from which that one can be created.
drop_database() {
	other=template1
	[ "$1" != template1 ] || other=postgres
	in_database $other sql -v name="$1" <<'END'
SELECT format('ALTER DATABASE %I IS_TEMPLATE false', datname), format('DROP DATABASE %I WITH (FORCE)', datname)
	FROM pg_database WHERE datname = :'name' \gexec
END
}

# finish prints the warnings last, because the keeper reads only the end of the output.
finish() {
	printf '%s\n' "$warnings" | awk 'NF && ++n <= 10 { print "== warning: " $0 }
		END { if (n > 10) print "== warning: the same applies to " n - 10 " more constraints or views" }'
	exit
}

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

# adopt NAME makes a database the one that the server's URL names. Its superuser finds names as their owner did.
adopt() {
	path=$(own_search_path "$1")
	[ "$1" = "$PGDATABASE" ] || drop_database "$PGDATABASE"
	in_database template1 sql -v name="$1" -v own="$PGDATABASE" -v path="$path" <<'END'
SELECT format('ALTER DATABASE %I RENAME TO %I', :'name', :'own') WHERE :'name' <> :'own' \gexec
SELECT set_config('search_path', :'path', false) \gset
ALTER ROLE CURRENT_USER IN DATABASE :"own" SET search_path FROM CURRENT;
END
}

# lacks_locale reports whether this server cannot create a database like the one elsewhere, whose system is another.
lacks_locale() {
	options=$(cat "$dir/database.options")
	if refusal=$(in_database $other sql -c "CREATE DATABASE forgeyard_trial TEMPLATE template0 $options" \
		-c 'DROP DATABASE forgeyard_trial' 2>&1 </dev/null); then return 1; fi
	case $refusal in *locale* | *ICU*) ;; *) return 1 ;; esac
}

# load_without_locale NAME FILE keeps the encoding, and takes the locale C, which fits every encoding.
load_without_locale() {
	create="CREATE DATABASE :\"name\" TEMPLATE template0 ${options%% LC_COLLATE *} LOCALE 'C'"
	echo "$create" | in_database $other sql -v name="$1"
	own=$PGDATABASE PGDATABASE=$1
	if ! load_quickly "$1" -d '' "$2"; then
		drop_database "$1"
		echo "$create" | in_database $other sql -v name="$1"
		salvage "$2" "$1"
	fi
	PGDATABASE=$own
	in_database $other sql -v target="$1" -f "$dir/database.sql"
	warnings="the image lacks the database's locale, so text is sorted by its bytes here: $options
$warnings"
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
	if ! load_quickly "$PGDATABASE" -d '' "$dir/db.dump"; then
		drop_database "$PGDATABASE"
		echo 'CREATE DATABASE :"name" TEMPLATE template0' | in_database $other sql -v name="$PGDATABASE"
		salvage "$dir/db.dump" "$PGDATABASE"
	fi
	finish
fi

in_database template1 sql -1 -f "$dir/roles.sql"
# The image has created some of the databases, perhaps with extensions. The dump creates them again, with their owners, locales and settings.
while IFS= read -r line; do
	file=$dir/${line%% *} name=${line#* }
	drop_database "$name"
	if is_of_elsewhere && lacks_locale; then
		load_without_locale "$name" "$file"
	elif ! load_quickly "$name" --create -d $other "$file"; then
		drop_database "$name"
		# These entries are the database itself, with its settings, its comment and its grants.
		pg_restore --create -l "$file" | LC_ALL=C grep -E '^[0-9; ]+([A-Z ]+ - )?DATABASE ' |
			PGOPTIONS=$overrides pg_restore -w --exit-on-error --no-tablespaces \
				--create -d $other -L /dev/stdin "$file" || fail "the database $name cannot be created"
		salvage "$file" "$name"
	fi
done <"$dir/contents"
if is_of_elsewhere; then adopt "$name"; fi
finish
