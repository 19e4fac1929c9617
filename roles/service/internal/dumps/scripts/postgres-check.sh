# This script compares a restored server's databases and tables with the lists of its dump. $2 is false if the snapshot holds the server's files.
await_server
if [ "$2" = false ] || ! has_contents; then
	sql -c "SELECT 'the snapshot has no list of tables; the database ' || current_database() || ' has ' || count(*) FROM ($tables) found"
	exit
fi
while IFS= read -r line; do
	file=${line%% *} name=${line#* }
	if is_of_elsewhere; then name=$PGDATABASE; fi
	check_tables "$name" "$dir/$file.tables"
	printf 'the database %s has all its tables: %s\n' "$name" "$(LC_ALL=C grep -c . "$dir/$file.tables" || :)"
done <"$dir/contents"
