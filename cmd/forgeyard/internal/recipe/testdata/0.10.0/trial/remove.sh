#!/usr/bin/env bash
# Stops and deletes blog/trial and the copies that it uses, with their secrets. refill.sh creates them again.
set -euo pipefail

here=$(dirname "$0")
. "$here/copies.sh"
[ $# = 0 ] || fail "it takes no arguments; nothing was changed"

check_fleet
stop_copies
for ((i = ${#copies[@]} - 1; i >= 0; i--)); do
	copy=${copies[i]}
	exists "$copy" || continue
	echo "== deleting $copy"
	forgeyard env delete "$copy" --yes
	secrets=$(forgeyard secret list --env "$copy" -o name 2>/dev/null | sed 's|^secret/||')
	[ -z "$secrets" ] || quietly forgeyard secret remove $secrets --env "$copy"
done
echo "The fleet no longer has ${copies[*]}."
