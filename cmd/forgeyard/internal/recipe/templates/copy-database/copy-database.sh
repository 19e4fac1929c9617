#!/usr/bin/env bash
# Copies the database of a PostgreSQL environment into an empty database on another server, in one transaction.
#
#   copy-database.sh [OPTION...] ENV <<<"postgres://USER:PASSWORD@HOST/DATABASE"
#
#   --database NAME           the database to copy. It is needed if the server has several; copy each into a target of its own
#   --without-roles           copy although the target lacks roles that have rights in the database, and leave all rights out
#   --allow-older-server      copy although the target has an older major version
#   --allow-other-collation   copy although the target has another encoding or sorts text differently
#
# If the URL has sslrootcert=FILE, that is a file on this machine.
# Stop the application first, because rows that it writes during the copy are not copied. The source is never changed.
set -euo pipefail

fail() {
	echo "copy-database.sh: $*" >&2
	exit 2
}

environment='' database='' allow_older=false allow_collation=false without_roles=false
while [ $# -gt 0 ]; do
	case $1 in
	--database) database=${2:?needs a name} && shift ;;
	--without-roles) without_roles=true ;;
	--allow-older-server) allow_older=true ;;
	--allow-other-collation) allow_collation=true ;;
	*://*) fail "give the URL on standard input, where other users cannot see its password" ;;
	-*) fail "unknown option $1; the first lines of this script list them" ;;
	*) [ -z "$environment" ] && environment=$1 || fail "name only one environment" ;;
	esac
	shift
done
[ -n "$environment" ] || fail 'usage: copy-database.sh ENV <<<"$URL"'

# Split the password off the URL, so that it appears in no process's arguments.
IFS= read -r url || true
url=${url%$'\r'}
pattern='^(postgres(ql)?://[^:@/]+):([^@/]+)@([^@]+)$'
[[ $url =~ $pattern ]] || fail "standard input must be postgres://USER:PASSWORD@HOST/DATABASE; in the password, write @ as %40 and / as %2F"
target="${BASH_REMATCH[1]}@${BASH_REMATCH[4]}" password=${BASH_REMATCH[3]}
[[ ${password//%[0-9A-Fa-f][0-9A-Fa-f]/} != *%* ]] || fail "in the URL's password, write % as %25"
password=${password//\\/%5C}
printf -v password %b "${password//%/\\x}"

# The container does not have the authority's file, so it follows the password on standard input.
authority=''
pattern='[?&]sslrootcert=([^&]+)'
if [[ $target =~ $pattern ]] && [ "${BASH_REMATCH[1]}" != system ]; then
	file=${BASH_REMATCH[1]//\\/%5C}
	printf -v file %b "${file//%/\\x}"
	authority=$(cat -- "$file") && [ -n "$authority" ] || fail "the URL's sslrootcert must name a certificate on this machine, and $file is none"
fi

# This part runs in a container of the environment, which has the programs of the source's version.
IFS= read -r -d '' copy <<'END' || true
set -eu
target=$1 allow_older=$3 allow_collation=$4 without_roles=$5
user=${POSTGRES_USER:-postgres}
database=${2:-${POSTGRES_DB:-$user}}
IFS= read -r password
authority=$(cat)
scratch=$(mktemp -d)
trap 'rm -r "$scratch"' EXIT
if [ -n "$authority" ]; then
	printf '%s\n' "$authority" >"$scratch/ca.crt"
	target="$target&sslrootcert=$scratch/ca.crt" # The last value of an option counts.
fi

ask_source() { psql -XAt -U "$user" -d "$database" -c "$1"; }
ask_target() { PGPASSWORD=$password psql -XAtw -d "$target" -c "$1"; }
refuse() { printf '%s\n' "$@" "Nothing was copied." >&2; exit 1; }

major="SELECT current_setting('server_version_num')::int / 10000"
from=$(ask_source "$major")
to=$(ask_target "$major")
if [ "$to" -lt "$from" ] && ! $allow_older; then
	refuse "The source is PostgreSQL $from, and the target is the older PostgreSQL $to." \
		"Use a target of version $from. Or add --allow-older-server, and test the application against the copy:" \
		"a table that needs the newer version fails the copy, but a function or a query that needs it fails only when it runs."
fi

# The settings in the words of CREATE DATABASE. The column with the locale of ICU has another name in each version.
collation="SELECT format('ENCODING %L LC_COLLATE %L LC_CTYPE %L', pg_encoding_to_char(encoding), datcollate, datctype) ||
	CASE to_jsonb(d)->>'datlocprovider'
		WHEN 'i' THEN format(' LOCALE_PROVIDER icu ICU_LOCALE %L', coalesce(to_jsonb(d)->>'datlocale', to_jsonb(d)->>'daticulocale'))
		WHEN 'b' THEN format(' LOCALE_PROVIDER builtin BUILTIN_LOCALE %L', to_jsonb(d)->>'datlocale')
		ELSE '' END
	FROM pg_database d WHERE datname = current_database()"
from=$(ask_source "$collation")
to=$(ask_target "$collation")
normalize() { echo "$1" | tr -d - | tr A-Z a-z; } # en_US.UTF-8 and en_US.utf8 are the same.
if [ "$(normalize "$from")" != "$(normalize "$to")" ] && ! $allow_collation; then
	refuse "The target would sort or compare text differently." "  source: $from" "  target: $to" \
		"Drop the target's database, and create it with: CREATE DATABASE NAME OWNER ROLE TEMPLATE template0 $from" \
		"If the application does not depend on the difference, add --allow-other-collation instead."
fi

# The database postgres always exists, so it counts only if it has tables.
tables=$(psql -XAt -U "$user" -d postgres -c 'SELECT count(*) FROM pg_stat_user_tables')
others=$(ask_source "SELECT string_agg(datname, ', ' ORDER BY datname) FROM pg_database
	WHERE NOT datistemplate AND datname <> current_database() AND (datname <> 'postgres' OR $tables > 0)")
if [ -n "$others" ] && [ -z "$2" ]; then
	refuse "Besides $database, the source has these databases: $others" "Copy each that you need into a target of its own, and name it with --database."
fi

# These roles have rights or policies in the database. They are given as SQL literals.
entitled=$(ask_source "SELECT string_agg(DISTINCT quote_literal(rolname), ', ') FROM pg_shdepend d JOIN pg_roles r ON r.oid = d.refobjid
	WHERE dbid = (SELECT oid FROM pg_database WHERE datname = current_database()) AND deptype IN ('a', 'r') AND rolname <> current_user")
if [ -n "$entitled" ] && ! $without_roles; then
	missing=$(ask_target "SELECT format('  CREATE ROLE %I LOGIN;', name) FROM unnest(ARRAY[$entitled]) name WHERE name NOT IN (SELECT rolname FROM pg_roles)")
	[ -z "$missing" ] || refuse "The target lacks roles that have rights in $database. Create them there as its administrator, and give them passwords:" \
		"$missing" "If the copy does not need them, add --without-roles instead."
fi

# If pg_dump fails, pg_restore finds an incomplete archive and rolls back.
pg_dump -U "$user" -d "$database" -Fc -Z0 |
	PGPASSWORD=$password pg_restore -w --single-transaction --no-owner --no-privileges --no-comments -d "$target"

# The target's user now owns everything, so it also takes over the rights that apply to future tables.
copy_rights() {
	pg_dump -U "$user" -d "$database" -Fc --schema-only -f "$scratch/schema" &&
		pg_restore -l "$scratch/schema" | grep -E '^[0-9]+; [0-9]+ [0-9]+ (DEFAULT )?ACL ' >"$scratch/rights" || [ -e "$scratch/rights" ] || return
	pg_restore --no-owner -L "$scratch/rights" -f "$scratch/rights.sql" "$scratch/schema" &&
		sed -E 's/^(ALTER DEFAULT PRIVILEGES) FOR ROLE ("[^"]*"|[^ ]*)/\1/' "$scratch/rights.sql" |
		PGPASSWORD=$password psql -Xqw1 -v ON_ERROR_STOP=1 -d "$target" -f - >/dev/null
}
if [ -n "$entitled" ] && ! $without_roles && ! copy_rights; then
	echo "The data of $database has been copied, but not the rights of $entitled. Grant them yourself, and do not copy again." >&2
	exit 1
fi
logins=$(ask_source "SELECT string_agg(rolname, ', ' ORDER BY rolname) FROM pg_roles WHERE rolcanlogin AND rolname <> current_user")
[ -z "$logins" ] || echo "Passwords and memberships were not copied. Check on the target that these roles can do their work: $logins"
[ -z "$others" ] || echo "These databases were left out: $others"
echo "The database $database has been copied."
END

forgeyard env exec "$environment" -i --limit 24h -- sh -c "$copy" sh "$target" "$database" $allow_older $allow_collation $without_roles \
	<<<"$password"$'\n'"$authority"
