# install OPTION...: unpacks a host's folder from standard input, and runs its install.sh.
# The folder has the binary, and /tmp may be a small tmpfs.
folder=$(mktemp -d -p "${TMPDIR:-/var/tmp}")
trap 'rm -rf "$folder"' EXIT
tar -C "$folder" -xf -
sh "$folder/install.sh" "$@"
