# lock: holds the fleet's lock until standard input ends. It prints "locked", or "busy" if somebody else has it.
umask 077
mkdir -p "${DESTDIR:-}/run"
exec 9>"${DESTDIR:-}/run/lock-of-forgeyard-fleet"
# The holder of a command that has just ended may still be on its way out.
flock -w 2 9 || { echo busy; exit; }
echo locked
cat >/dev/null
