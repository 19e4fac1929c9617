# install OPTION...: unpacks a host's folder from standard input, and runs its install.sh.
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
tar -C "$folder" -xf -
sh "$folder/install.sh" "$@"
