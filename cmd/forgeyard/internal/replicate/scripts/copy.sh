# This script copies the database into an empty one that has its extensions. Its standard input has the password, the
# URL without it, and then the authority's certificates. The rows pass through a pipe, so the copy needs no disk here.
#
#   $2  true for the final copy, which first ends the sessions of the old server's clients
#   $3  true to copy the rights of other roles
#   $4  true if the new server is older than this image
#   $5  true to prove afterwards that the owner can dump the copy, as each backup will
is_final=$2 copies_rights=$3 is_older=$4 proves_dump=$5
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
on_target() { PGPASSWORD=$password PGOPTIONS="$overrides -c synchronous_commit=off" "$@" -w -d "$url"; }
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
	set -- $(printf '%s\n' "$pids" | grep -x '[0-9][0-9]*')
	[ $# = 3 ] && [ "$1" = "$3" ] && [ "$1" != "$2" ] ||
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

# restore OPTION... runs pg_restore. That of PostgreSQL 17 sets transaction_timeout, which an older server refuses.
restore() {
	if $is_older; then
		on_target pg_restore --no-owner --no-tablespaces "$@" 2>"$work/errors" && return
		grep -a 'error:' "$work/errors" | grep -av transaction_timeout >"$work/real" ||
			! grep -aq 'errors ignored' "$work/errors" || return 0
		[ ! -s "$work/real" ] || mv "$work/real" "$work/errors"
	else
		on_target pg_restore --no-owner --no-tablespaces --exit-on-error "$@" 2>"$work/errors" && return
	fi
	fail "$(grep -av 'while PROCESSING' "$work/errors" | head -n 4 | cut -c1-200)"
}

dump() { on_source pg_dump -w -Fc -Z0 --snapshot="$snapshot" "$@"; }

# entries OPTION PATTERN lists those entries of the schema whose kind matches, or with -v the others.
entries() { LC_ALL=C grep -aE "$1" "^[0-9]+; [0-9]+ [0-9]+ ($2) " "$work/entries" >"$work/chosen" || :; }
script() { pg_restore --no-owner -L "$work/chosen" -f - "$work/schema" | sed '/^SET transaction_timeout/d'; }

if $is_final; then end_sessions; else check_session; fi
identity="SELECT extract(epoch FROM pg_postmaster_start_time())"
started=$(ask_target -c "$identity")

# This session keeps a snapshot open, so that the schema and the rows are those of one moment.
mkfifo "$work/in" "$work/out"
ask_source <"$work/in" >"$work/out" &
exec 3>"$work/in" 4<"$work/out"
printf '%s\n' "SELECT count(set_config(name, '0', false)) FROM pg_settings WHERE name = 'transaction_timeout' \\gset" \
	'BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT pg_export_snapshot();' >&3
read -r snapshot <&4 || fail 'the old server has closed the connection'

unset PGCLIENTENCODING # pg_dump then keeps the database's own encoding.
dump --section=pre-data --section=post-data -f "$work/schema"
pg_restore -l "$work/schema" >"$work/entries"
entries -e SCHEMA
script | on_target psql -XAtq >/dev/null 2>&1 # Those of the extensions exist already.
entries -v 'SCHEMA|EXTENSION|ACL|DEFAULT ACL|COMMENT - (EXTENSION|SCHEMA)'
restore --section=pre-data -L "$work/chosen" "$work/schema"
{ dump --section=data && : >"$work/dumped"; } | restore --no-privileges
[ -e "$work/dumped" ] || fail 'the old database cannot be dumped'
exec 3>&- 4<&-
jobs=$(nproc 2>/dev/null || echo 2)
restore --section=post-data -L "$work/chosen" --jobs $((jobs > 4 ? 4 : jobs)) "$work/schema"

entries -e 'COMMENT - SCHEMA'
script | on_target psql -XAtq >/dev/null 2>&1 # The schema public may belong to the provider.
if $copies_rights; then
	# The new role owns everything, so it also takes over the rights that apply to future tables.
	entries -e 'ACL|DEFAULT ACL'
	script >"$work/rights"
	sed -E 's/^(ALTER DEFAULT PRIVILEGES) FOR ROLE ("[^"]*"|[^ ]*)/\1/; /^(RE)?SET SESSION AUTHORIZATION/d' "$work/rights" |
		ask_target -f - >/dev/null
fi
ended=$(ask_target -c ANALYZE -c 'SET synchronous_commit = on' -c 'CREATE SCHEMA forgeyard_copy; DROP SCHEMA forgeyard_copy' -c "$identity")
[ "$ended" = "$started" ] || fail 'the new server has restarted or failed over during the copy'
if $proves_dump; then
	on_target pg_dump -Fc -Z0 >/dev/null 2>"$work/errors" ||
		fail "its owner, who is no superuser, cannot back the copy up: $(head -n 3 "$work/errors" | cut -c1-200)"
fi
