# This script gives the second database the application's name, or drops it. $2 is switch, drop or expire, and $3 is as
# in the load. $4 and $5 are the OIDs of the old and the new database, and $6 is the name that the old one gets.
# It prints warnings, and then whether the new one has the name. It may be repeated, or run late.
if_empty=$3 old=$4 new=$5 aside=$6

is_switched() {
	present=$(oid_of_ours) || exit
	[ "$new" != 0 ] && [ "$present" = "$new" ]
}

# carry_sequences FROM TO moves the sequences of one database forward to their positions in another.
carry_sequences() {
	scope="''"
	positions=$(in_database "$1" list_sequences) || return
	[ -z "$positions" ] || in_database "$2" advance_sequences
}

# require_oid NAME OID prints a statement that fails unless that database has the name. 0 stands for none.
require_oid() {
	echo "SELECT 'DO \$\$ BEGIN RAISE ''a database was replaced or renamed since the load''; END \$\$'
		WHERE (SELECT coalesce(max(oid::bigint), 0) FROM pg_database WHERE datname = :'$1') <> $2 \\gexec"
}

# The OIDs and the id are checked again after the renames, which hold the locks on both databases.
renames() {
	echo "BEGIN; SET LOCAL lock_timeout = '20s';"
	require_oid ours "$old"
	[ "$old" = 0 ] || echo 'ALTER DATABASE :"ours" RENAME TO :"aside";'
	echo 'ALTER DATABASE :"second" RENAME TO :"ours";'
	require_oid aside "$old"
	require_oid ours "$new"
	printf '%s\n' "${FENCE:-}" "${STAMP:-}" 'COMMIT;'
}

# A rename keeps new connections waiting, and gives the others five seconds to end.
rename() {
	while [ -e "$work" ] && [ ! -e "$work/renamed" ]; do
		end_connections "$old, $new" || :
		sleep 0.1
	done >/dev/null &
	renamed=0
	renames | sql -v old="$old" -v ours="$ours" -v second="$second" -v aside="$aside" || renamed=$?
	: >"$work/renamed"
	wait
	[ $renamed = 0 ] || fail 'the databases were not switched'
}

# A rename ends no session on a standby, and only the standby could. The fleet's own Patroni takes none there.
mention_standbys() {
	[ "$old" != 0 ] && [ -z "${OWN_SERVER:-}" ] || return 0
	value "SELECT 'if an application reads from a replica of this server, restart it, because its open sessions there '
		|| 'still see the replaced data' FROM pg_stat_replication JOIN pg_stat_activity USING (pid) WHERE datid IS NULL LIMIT 1"
}

# conclude carries the sequences over again, because numbers may have been drawn just before the rename.
conclude() {
	if [ "$old" != 0 ] && ! carry_sequences "$aside" "$ours" 2>"$work/refused"; then
		echo "the sequences may give out discarded numbers again: $(one_line <"$work/refused")"
	fi
	mention_standbys || :
	echo true
}

switch() {
	if ! is_switched; then
		second=$(value "SELECT datname $(second_databases) AND oid = $new")
		[ -n "$second" ] || fail 'the loaded database is gone'
		require_oid ours "$old" | sql -v ours="$ours"
		printf '%s\n' "${FENCE:-}" | sql -v old="$old"
		refuse_replication
		if [ "$old" != 0 ]; then
			[ "$if_empty" = false ] || refuse_survivor
			carry_sequences "$ours" "$second" >/dev/null 2>&1 || : # conclude reports a failure.
		fi
		rename
	fi
	conclude
}

# A drop waits for a rename that is in progress, so the answer afterwards is final.
drop() {
	drop_second_databases
	if is_switched; then conclude; else echo false; fi
}

# expire deletes the database that a switch has set aside. It fails while somebody is connected to that.
expire() { echo 'DROP DATABASE IF EXISTS :"aside"' | sql -v aside="$aside"; }

attempt "$2"
