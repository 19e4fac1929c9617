#!/bin/sh
# Patroni runs this whenever PostgreSQL has started. forgeyard fleet apply replaces this file.
#
# The primary gives up the slot of a standby that has missed too much WAL. Such a slot never keeps WAL again, even when
# the standby streams from it after patronictl reinit. So a standby replaces its slot if that is lost.
ask() { PGCONNECT_TIMEOUT=5 /usr/lib/postgresql/17/bin/psql -XAtqw -v ON_ERROR_STOP=1 "$@"; }
setting() { ask -h /var/run/postgresql -p 5440 -U postgres -c "SELECT current_setting('$1') WHERE pg_is_in_recovery()"; }

renew() {
	primary=$(setting primary_conninfo) && slot=$(setting primary_slot_name) || return
	[ -n "$primary" ] && [ -n "$slot" ] || return 0
	ask -d "$primary dbname=postgres" -v slot="$slot" >/dev/null <<'END'
SELECT pg_terminate_backend(active_pid, 5000), pg_drop_replication_slot(slot_name),
       pg_create_physical_replication_slot(slot_name, true)
  FROM pg_replication_slots WHERE slot_name = :'slot' AND wal_status = 'lost';
END
}

# The server may not take connections yet, or may have connected to the slot again just before it was dropped.
for _ in $(seq 30); do
	renew && exit
	sleep 2
done
exit 1
