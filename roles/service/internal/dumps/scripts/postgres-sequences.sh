# This script lists the positions of all sequences, or advances them to such a list. $2 says which; see server.go.
# The list names each sequence by a hash, which needs no quoting and has no encoding.
scope='current_database()'

if [ "$2" = list ]; then
	sql -c "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity
		WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()" >/dev/null
	in_each_database list_sequences
	exit
fi
positions=$(cat)
# The old server's settings may name standbys, which cannot connect yet.
PGOPTIONS="$PGOPTIONS -c synchronous_commit=local"
await_server
in_each_database advance_sequences
