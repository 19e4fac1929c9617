# probe: prints how the binary on standard input describes itself, and leaves nothing behind. /tmp may forbid running a file.
trap 'rm -f "$home/probe"' EXIT
cat >"$home/probe"
chmod 700 "$home/probe"
timeout 20 "$home/probe" version -o json
