# store DIRECTORY [FROM PROOF]: adds a snapshot's files to the artifact store, and keeps those that it has. It reads them as an
# archive from standard input, or links them from the folder FROM. If it cannot link the file PROOF, it only prints "elsewhere".
store=$1 from=${2:-}
# A disk that is mounted later would hide the files.
above=$store
while [ -z "${DESTDIR:-}" ] && [ -n "$above" ]; do
	systemctl start "$(systemd-escape --path --suffix=mount "$above")" </dev/null 2>/dev/null || true
	above=${above%/*}
done
mkdir -p "$store"
cd /
# In a store that has survived, a daemon can have laid links, so only its owner writes there. install.sh hands a new one over.
owner=$(stat -L -c %u "$store") as=
[ "$owner" = "$(id -u)" ] || as="setpriv --reuid $owner --regid $(stat -L -c %g "$store") --clear-groups"
# Each file gets its name when it is complete.
merge='if [ -e "$1/cluster" ]; then
		[ "$(cat "$1/cluster")" = "$(cat "$0/cluster")" ] || { echo "the artifact store $1 belongs to another cluster" >&2; exit 1; }
	fi
	sync -f "$0"
	cp -alfu "$0"/* "$1"
	sync -f "$1"'
if [ -n "$from" ]; then
	[ -z "$as" ] && ln -f "$3" "$store/.restoring-probe" 2>/dev/null || { echo elsewhere; exit; }
	rm "$store/.restoring-probe"
	exec sh -euc "$merge" "$from" "$store"
fi
stage=$store/.restoring
$as rm -rf "$stage"
$as mkdir -m 700 "$stage"
$as tar -C "$stage" --no-same-owner -xf -
# The archive ends with the marker, because tar accepts an archive that is cut between two files.
$as test -s "$stage/cluster" || { echo "the artifact store has not arrived whole" >&2; exit 1; }
$as sh -euc "$merge" "$stage" "$store"
$as rm -rf "$stage"
