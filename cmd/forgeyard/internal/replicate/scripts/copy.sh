# This script copies the database into an empty one that has its extensions. Its standard input has the password, the
# URL without it, and then the authority's certificates. The rows pass through a pipe, so the copy needs no disk here.
#
#   $2  true for the final copy, which first ends the sessions of the old server's clients
#   $3  true to copy the rights of other roles
#   $4  true to take the loader's second way
#   $5  true to prove afterwards that the owner can dump the copy, as each backup will
#   $6  the new database's name
#
# It follows the loader of the restores. It prints warnings, and then "copied", or "again" if the copy needs the second way.
is_final=$2 copies_rights=$3 second_way=$4 proves_dump=$5 target=$6
IFS= read -r password
IFS= read -r url
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cat >"$work/authority.pem"

# Without keepalives, a connection to a server that has lost its power would hang for hours.
case $url in *\?*) url="$url&" ;; *) url="$url?" ;; esac
url="${url}keepalives_idle=10&keepalives_interval=5&keepalives_count=4&tcp_user_timeout=60000"
if [ -s "$work/authority.pem" ]; then url="$url&sslrootcert=$work/authority.pem"; fi

# Only the last statement waits for the standbys, and so for all the others.
on_target() {
	program=$1
	shift
	LC_ALL=C PGPASSWORD=$password PGOPTIONS="$overrides -c synchronous_commit=off" "$program" -w -d "$url" "$@"
}
ask_target() { on_target psql -XAtq -v ON_ERROR_STOP=1 "$@"; }

# check_session refuses a pooler that gives one backend to two sessions, or two backends to one.
check_session() {
	pids=$(TARGET=$url ask_target 2>&1 <<'END'
SELECT pg_backend_pid();
\! psql -XAtqw -d "$TARGET" -c 'SELECT pg_backend_pid()' </dev/null
SELECT pg_backend_pid();
END
	) || case $pids in
	*'unsupported startup parameter'*) ;;
	*) fail "a container cannot connect to the new server: $pids" ;;
	esac
	# shellcheck disable=SC2046 # Each number is a word.
	set -- $(printf '%s\n' "$pids" | grep -x '[0-9][0-9]*')
	if [ $# = 3 ] && [ "$1" = "$3" ] && [ "$1" != "$2" ]; then return; fi
	fail "the URL is that of a pooler that does not keep sessions apart; give the server's direct URL"
}

end_sessions() {
	clients="FROM pg_stat_activity WHERE datname = current_database() AND client_addr IS NOT NULL AND pid <> pg_backend_pid()"
	tries=0
	while :; do
		left=$(ask_source -c "SELECT count(pg_terminate_backend(pid)) $clients")
		[ "$left" != 0 ] || return 0
		[ $((tries += 1)) -le 100 ] || fail "clients are still connected to the old server"
		sleep 0.1
	done
}

# Only the command has the administrator's URL, with which the database is created again.
is_empty=true
create_target() {
	$is_empty || { echo again && exit; }
	is_empty=false
}

refuse_needs() { fail "an administrator must run this in the database ${target}_template: $(paste -sd ' ' "$work/needs")"; }

# Without that variable, pg_dump keeps the database's own encoding.
dump() (unset PGCLIENTENCODING && on_source pg_dump -w -Fc -Z0 --snapshot="$snapshot" "$@")
dump_rows() { dump --section=data && : >"$work/dumped"; }

if $is_final; then end_sessions; else check_session; fi
identity="SELECT extract(epoch FROM pg_postmaster_start_time())"
started=$(ask_target -c "$identity")

# This session keeps a snapshot open, so that the schema and the rows are those of one moment.
mkfifo "$work/in" "$work/out"
ask_source <"$work/in" >"$work/out" &
exec 3>"$work/in" 4<"$work/out"
printf '%s\n' "$no_timeout \\gset" 'BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT pg_export_snapshot();' >&3
read -r snapshot <&4 || fail 'the old server has closed the connection'

dump --section=pre-data --section=post-data -f "$work/schema"
jobs=$(nproc 2>/dev/null || echo 2)
jobs=$((jobs > 4 ? 4 : jobs)) keeps_owners=false stream=dump_rows
if $copies_rights; then load_database "$work/schema"; else load_database "$work/schema" --no-privileges; fi
[ -e "$work/dumped" ] || fail 'the old database cannot be dumped'
exec 3>&- 4<&-
# A restore goes on without such an object, but here the old database still serves.
[ ! -s "$work/refused" ] || fail "$(cat "$work/refused")"
analysis | run_script
ended=$(ask_target -c 'SET synchronous_commit = on' -c 'CREATE SCHEMA forgeyard_copy; DROP SCHEMA forgeyard_copy' -c "$identity")
[ "$ended" = "$started" ] || fail 'the new server has restarted or failed over during the copy'
if $proves_dump; then
	on_target pg_dump -Fc -Z0 >/dev/null 2>"$work/errors" ||
		fail "its owner, who is no superuser, cannot back the copy up: $(head -n 3 "$work/errors" | cut -c1-200)"
fi
cat "$work/warnings"
echo copied
