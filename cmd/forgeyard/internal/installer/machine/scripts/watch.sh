# watch UNIT: fails with the last lines of the unit's process if that has exited. A unit that keeps crashing spends most
# of its time so. The count of restarts says nothing: the last one may have been on the fixed files.
state=$(systemctl show --property SubState,ExecMainStatus,Job,InvocationID "$1")
value() { echo "$state" | sed -n "s/^$1=//p"; }
case $(value SubState):$(value Job) in
auto-restart* | failed:* | dead:) ;;
*) exit 0 ;;
esac
echo "$1 exited with status $(value ExecMainStatus):" >&2
lines=$(journalctl --quiet --no-pager --lines 12 --output cat "_SYSTEMD_INVOCATION_ID=$(value InvocationID)" || true)
echo "${lines:-$(journalctl --quiet --no-pager --lines 12 --output cat --unit "$1")}" >&2
exit 1
