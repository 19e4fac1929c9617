# command: replaces a copy of the fleet's earlier binary in /usr/local/bin by a link, which follows every later upgrade.
# Any other file may be the user's own, so it is only reported.
file=${DESTDIR:-}/usr/local/bin/forgeyard
digest=$(sha256sum <"$file")
same() { [ -f "$1" ] && [ "$(sha256sum <"$1")" = "$digest" ]; }
if same "$home/current"; then
	exit
elif same "$home/previous" || same "$home/forgeyard"; then
	ln -sfn "$home/current" "$file.new"
	mv -T "$file.new" "$file"
	echo "$file was a copy of an earlier binary, and is now a link to the fleet's"
else
	echo "warning: $file is not the fleet's binary; to replace it, run there: sudo ln -sf $home/current $file"
fi
