#!/bin/sh
# Installs each host's folder over ssh, then waits for the fleet. It needs sudo without a password on the hosts.
# Usage: install.sh [HOST...]
set -eu
cd "$(dirname "$0")"
[ $# -gt 0 ] || set --{{range .Machines}} {{.}}{{end}}
for host; do
	echo "installing on $host"
	tar -C "hosts/$host" -cf - . | ssh "$host" 'd=$(mktemp -d) && trap "rm -rf $d" EXIT && tar -C "$d" -xf - &&
		if [ "$(id -u)" = 0 ]; then sh "$d/install.sh"; else sudo -n sh "$d/install.sh"; fi'
done

. ./env
tries=60
while [ $((tries -= 1)) -gt 0 ]; do
	voters=$(forgeyard cluster status --strict --timeout 2s -o json 2>/dev/null) &&
		voters=$(echo "$voters" | sed -n 's/.*"voters_healthy": *\([0-9]*\).*/\1/p') &&
		[ "${voters:-0}" -ge {{.Voters}} ] && exec forgeyard cluster status
	sleep 1
done
echo "the fleet is not healthy yet; on a host, see: journalctl -u forgeyard" >&2
forgeyard cluster status || true
exit 1
