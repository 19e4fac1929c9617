# This script becomes a server that replays the WAL onto the restored base backup in the folder $1, and then serves.
# It listens in the folder $2, or else where psql looks for it. It preloads those of the libraries $3 that work. $4 has
# further settings. It uses nothing else of the original's configuration, and prints a line once the replay has ended.
#
# Its input, which unpack.go writes, has these lines:
#   file NAME BLOCK COUNT  the next BLOCK * COUNT bytes are a file, which is held back
#   cut NAME END SIZE      the held file has only zeros from END on
#   release NAME           the server may read the held file
#   drop NAME OLD          once the server asks for the segment NAME, it no longer needs the segment OLD
#   folder PATH            the WAL creates a tablespace there
#   start                  the server has what it needs to start
#
# If the script runs as root, $FORGEYARD_AS_OWNER must run a command as the owner of the working directory.
umask 077
version=$(cat "$1/PG_VERSION" 2>/dev/null) || exit 76
PATH=$PATH:/usr/lib/postgresql/$version/bin:/usr/pgsql-$version/bin
as_owner=${FORGEYARD_AS_OWNER:-}
cd "$1" || exit
# In some images, postgres is a script that starts the real server if root calls it.
found=$($as_owner postgres -V)
[ "$(echo "$found" | sed 's/^[^0-9]*\([0-9]*\).*/\1/')" = "$version" ] || exit 76
owner=$(stat -c %u:%g .) spool=pg_wal/forgeyard-replay

make_folder() { (umask 022 && mkdir -p "$1") && chown "$owner" "$1"; }

receive() {
	while read -r order argument; do
		# shellcheck disable=SC2086 # The argument has several words.
		set -- $argument
		case $order in
		file) dd of="$spool/$1.held" bs="$2" count="$3" iflag=fullblock status=none ;;
		cut) for size in "$2" "$3"; do dd if=/dev/null of="$spool/$1.held" bs=1 seek="$size" status=none; done ;;
		release) chown "$owner" "$spool/$1.held" && mv "$spool/$1.held" "$spool/$1" ;;
		drop) ln -s "$2" "$spool/$1.drop" ;;
		folder) make_folder "$argument" ;;
		start) return 0 ;;
		esac || return
	done
	return 1
}

mkdir "$spool"
receive
mv "$spool/backup_label" .
find "$spool" -name '*.history' -exec mv {} pg_wal ';'
for link in pg_tblspc/*; do
	if [ -L "$link" ] && [ ! -e "$link" ]; then make_folder "$(readlink "$link")"; fi
done
set -f

# A base backup of feature version 13 has not recorded its libraries.
wanted="$3,$($as_owner postgres -D . -C shared_preload_libraries 2>/dev/null)" || :
rm -f standby.signal
touch recovery.signal postgresql.auto.conf
mv postgresql.auto.conf "$spool"
echo 'local all all trust' >"$spool/hba.conf"

# Without workers, the server runs no job and no subscription. With track_commit_timestamp, it deletes no such times.
# The caller syncs the files. The server asks for files that never come only after the last segment, or for timelines.
cat >"$spool/server.conf" <<END
hba_file = '$spool/hba.conf'
ident_file = '/dev/null'
listen_addresses = ''
lc_messages = 'C'
hot_standby = off
shared_buffers = 32MB
huge_pages = off
fsync = off
wal_recycle = off
autovacuum = off
max_worker_processes = 0
max_logical_replication_workers = 0
max_wal_senders = 0
max_replication_slots = 200
track_commit_timestamp = on
restore_command = 'case %f in *.history) ;; *) until [ -e $spool/%f ] || [ -e pg_wal/%f ] || [ -e $spool/ended ]; \
do sleep 0.02; done ;; esac; [ ! -L $spool/%f.drop ] || rm -f pg_wal/\$(readlink $spool/%f.drop); \
[ -e $spool/%f ] && mv $spool/%f %p'
recovery_end_command = 'until [ -e $spool/ended ]; do sleep 0.02; done; \
mv $spool/postgresql.auto.conf . && rm -r $spool && echo replayed || exit 255'
$4
END
[ "$version" -lt 18 ] || echo 'max_active_replication_origins = 200' >>"$spool/server.conf"
[ "$version" -lt 15 ] || echo 'allow_in_place_tablespaces = on' >>"$spool/server.conf"
chown -R "$owner" "$spool" recovery.signal

socket=${2:-${PGHOST:-}} libraries=
set -- postgres -D . --config-file="$spool/server.conf"
case $socket in /*) set -- "$@" -k "$socket" ;; esac
# This question loads the libraries. It fails before version 15, where no replay needs one.
for library in $(echo "$wanted" | tr -d '" ' | tr , '\n' | awk '!seen[$0]++'); do
	more=${libraries:+$libraries,}$library
	if $as_owner "$@" -c shared_preload_libraries="$more" -C shared_memory_size >/dev/null 2>&1; then libraries=$more; fi
done

# The server must not inherit a child, whose end it would take for a crash.
exec 3<&0 </dev/null
({ receive <&3 || :; touch "$spool/ended"; } >/dev/null &)
# shellcheck disable=SC2086 # The variable has several words, or none.
exec $as_owner "$@" -c shared_preload_libraries="$libraries" 3<&-
