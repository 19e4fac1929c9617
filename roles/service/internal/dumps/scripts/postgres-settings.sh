# This script handles the settings of ALTER SYSTEM and the configuration files. $2 says how; see server.go.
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
	for file in $configuration_files; do
		if mv "${3%/*}/$file.earlier" "${3%/*}/$file" 2>/dev/null; then echo "$file"; fi
	done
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
data=$(data_directory)
printf '%s\n' "$settings" | LC_ALL=C sed '/^#[0-9]/d' >"$data/postgresql.auto.conf"
for file in $configuration_files; do
	rm -f "$data/$file.earlier"
	if [ "${4:-}" != files ] || [ ! -f "$data/$file" ]; then continue; fi
	lines=$(printf '%s\n' "$settings" | LC_ALL=C sed -n "s/^#$(cat "$data/PG_VERSION") $file: //p")
	if [ -n "$lines" ] && [ "$lines" != "$(active_lines "$data/$file")" ]; then
		cp -p "$data/$file" "$data/$file.earlier"
		printf '%s\n' "$lines" >"$data/$file"
		found="$found$file "
	fi
done
if [ "$2" = write ]; then
	[ -z "$found" ] || echo "$data/postgresql.auto.conf"
	exit
fi
in_database template1 sql <<'END'
SELECT pg_reload_conf() \gset
SELECT 'these settings of ALTER SYSTEM take effect at the next restart: ' || string_agg(DISTINCT name, ', ')
	FROM pg_file_settings WHERE error IS NOT NULL HAVING count(*) > 0;
END
