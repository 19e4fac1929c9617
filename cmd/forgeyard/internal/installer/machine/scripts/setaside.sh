# setaside: moves the state and the identity of a stopped daemon into a folder beside them, so that it can start as a new node.
cd "${DESTDIR:-}/var/lib/forgeyard" 2>/dev/null || exit 0
systemctl stop forgeyard.service 2>/dev/null || true
as=
[ -n "${DESTDIR:-}" ] || as="runuser -u forgeyard --"
aside=$($as mktemp -d "set-aside-$(date -u +%Y%m%dT%H%M%SZ)-XXXXXX")
# The identity comes last, because it tells the installer that this script is needed.
for name in raft witness.json deploy first-start.json identity; do
	[ ! -e $name ] || $as mv $name "$aside"
done
