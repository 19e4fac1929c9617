# record VERSION: notes which version of the fleet's folder is being applied.
mkdir -p "$home"
printf '%s\n' "$1" >"$home/folder-version.new"
sync "$home/folder-version.new"
mv "$home/folder-version.new" "$home/folder-version"
