# This script handles the settings of ALTER SYSTEM. $2 says how; see server.go.
# It copies their file, because ALTER SYSTEM refuses the settings of a library that is not loaded yet.
names() { sed -n 's/^\([A-Za-z_][^ =]*\).*/\1/p'; }

case $2 in
list)
	list_settings
	exit
	;;
reset)
	names <"$3"
	: >"$3"
	exit
	;;
esac

if [ "$3" = true ]; then
	settings=$(cat)
elif [ -e "$dir/settings" ] && has_contents; then
	settings=$(cat "$dir/settings")
elif [ "$2" = write ]; then # A server's own files have their settings, which may not fit this machine either.
	await_server
	settings=$(list_settings)
else
	exit 0
fi
found=$(printf '%s\n' "$settings" | names | tr '\n' ' ')
if [ "$2 $3" = 'reload false' ]; then
	[ -z "$found" ] || echo "these settings of ALTER SYSTEM were not set; their values are in $dir/settings: ${found% }"
	exit
fi
await_server
file=$(in_database template1 sql -c 'SHOW data_directory')/postgresql.auto.conf
printf '%s\n' "$settings" >"$file"
if [ "$2" = write ]; then
	[ -z "$found" ] || echo "$file"
	exit
fi
in_database template1 sql <<'END'
SELECT pg_reload_conf() \gset
SELECT 'these settings of ALTER SYSTEM take effect at the next restart: ' || string_agg(DISTINCT name, ', ')
	FROM pg_file_settings WHERE error IS NOT NULL HAVING count(*) > 0;
END
