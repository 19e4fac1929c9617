# This script adds the output of Plan.Unpack to the data directory $1 of a restored base.
version=$(psql -V | sed 's/^[^0-9]*\([0-9]*\).*/\1/')
[ "$(cat "$1/PG_VERSION" 2>/dev/null)" = "$version" ] || exit 76
cd "$1" || exit
(cd pg_wal && tar -xof -)
mv pg_wal/backup_label .
touch postgresql.auto.conf recovery.signal
cp postgresql.auto.conf postgresql.auto.conf.kept
# A hot standby would refuse to replay the log of a server with higher limits, such as max_connections.
# The memory of the original may not fit beside it, or on another machine.
# The target is the last file of the input, so an input that was cut off fails here.
cat - pg_wal/target >>postgresql.auto.conf <<'END'

hot_standby = off
shared_buffers = 128MB
huge_pages = off
archive_mode = off
restore_command = 'exit 1'
recovery_end_command = 'mv postgresql.auto.conf.kept postgresql.auto.conf'
recovery_target_action = 'promote'
recovery_target_inclusive = on
recovery_target_time = ''
recovery_target_name = ''
recovery_target_xid = ''
END
rm pg_wal/target
chown -R "$(stat -c %u:%g .)" pg_wal/ backup_label recovery.signal postgresql.auto.conf postgresql.auto.conf.kept
