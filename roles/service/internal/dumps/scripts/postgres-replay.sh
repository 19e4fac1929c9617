# This script waits until a server has replayed its log, and prints the warnings. $2 is the identifier of that system,
# and $3 says what becomes of the unlogged tables.
await_server
found=$(in_database template1 sql -c 'SELECT system_identifier FROM pg_control_system()')
[ "$found" = "$2" ] || fail "the server has not started on the restored files; its PGDATA must be that of the base"
list_unlogged() { sql -c "SELECT format('%I.%s', current_database(), oid::regclass) FROM pg_class
	WHERE relpersistence = 'u' AND relkind = 'r' ORDER BY 1"; }
in_each_database list_unlogged | summarize "the log lacks the rows of unlogged tables, so these $3"
