# This script confirms that Redis has read the dump, which it does only when it starts. $3 is the snapshot's version if that is not the server's.
[ -s "$dir/dump.rdb" ] && { [ -z "$3" ] || [ -z "$(find "$dir" -type f -size +0 -newer "$dir/dump.rdb")" ]; } ||
	fail "the snapshot is not a dump of backup: redis; restore it with the load command of its own version: --version ${3:-VERSION}"
await_server
# Keys may have expired since, so their number proves nothing. From version 7 on, Redis counts the keys that it has read.
# In a dump, the bytes FE and FB around a database's number come before its first key.
read_none=$(redis info persistence | tr -d '\r' | grep -Ec '^rdb_last_load_keys_(loaded|expired):0$' || :)
if [ "$read_none" = 2 ] && od -An -v -tx1 -N 4096 "$dir/dump.rdb" | tr -d '\n' | grep -q 'fe 0. fb'; then
	fail "Redis has started without the keys of $dir/dump.rdb; make run load that file when its own folder is empty, as forgeyard recipe redis does"
fi
