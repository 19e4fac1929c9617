# This script lists the positions of all sequences, or advances them to such a list. $2 says which; see server.go.
# The list names each sequence by a hash, which needs no quoting and has no encoding.
key="md5(format('%I.%I.%I', current_database(), schemaname, sequencename))"

list() { sql -c "COPY (SELECT $key, last_value FROM pg_sequences WHERE last_value IS NOT NULL) TO STDOUT"; }

# A position beyond a sequence's bounds is left alone, because setting it to its bound would make every insert fail.
advance() {
	sql <<END
$accept_any_name
CREATE TEMP TABLE positions (key text, value bigint);
COPY positions FROM STDIN;
$positions
\\.
CREATE TEMP VIEW known AS
	SELECT format('%I.%I', schemaname, sequencename) AS name, value, value BETWEEN min_value AND max_value AS fits,
		CASE WHEN increment_by > 0 THEN '>=' ELSE '<=' END AS beyond
	FROM pg_sequences JOIN positions ON key = $key;
SELECT 'these sequences were beyond their restored bounds, so they give out discarded numbers again: '
	|| string_agg(name, ', ' ORDER BY name) FROM known WHERE NOT fits HAVING count(*) > 0;
\\o /dev/null
SELECT format('SELECT setval(%L, %s) FROM %s WHERE %2\$s %4\$s last_value', name, value, name, beyond)
	FROM known WHERE fits \\gexec
END
}

if [ "$2" = list ]; then
	sql -c "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity
		WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()" >/dev/null
	in_each_database list
	exit
fi
positions=$(cat)
# The old server's settings may name standbys, which cannot connect yet.
PGOPTIONS="$PGOPTIONS -c synchronous_commit=local"
await_server
in_each_database advance
