# inspect PATH...: prints what is installed, one fact a line. It changes nothing.
root=${DESTDIR:-}
if [ -e "$home/current" ]; then
	case $(readlink "$home/current") in
	*images/*) echo "image $(basename "$(readlink "$home/current")")" ;;
	*) echo "image $(sha256sum <"$home/current" | cut -d ' ' -f 1)" ;;
	esac
	timeout 10 "$home/current" version -o json </dev/null 2>/dev/null | sed -n 's/.*"latest_feature": *\([0-9]*\).*/feature \1/p'
fi
[ -L "$root/usr/local/bin/forgeyard" ] || [ ! -f "$root/usr/local/bin/forgeyard" ] || echo command-is-copy
[ ! -e "$root/var/lib/forgeyard/raft" ] || [ -e "$root/var/lib/forgeyard/first-start.json" ] || echo member
[ ! -e "$root/var/lib/forgeyard/identity/raft-marker.json" ] || [ -e "$root/var/lib/forgeyard/raft/raft.db" ] || echo lost-log
[ ! -e "$root/etc/systemd/system/forgeyard.service.d/standby.conf" ] || echo standby
[ ! -e "$home/owner" ] || echo "owner $(cat "$home/owner")"
[ ! -e "$home/installed-keys" ] || [ ! -e "$root$(cut -d ' ' -f 2 "$home/installed-keys")" ] || sed 's/^/recorded /' "$home/installed-keys"
[ ! -e "$home/installed" ] || sed 's/^/recorded /' "$home/installed"
for path; do
	[ -e "$root$path" ] || continue
	echo "file $(sha256sum <"$root$path" | cut -d ' ' -f 1) $path"
	case $path in *.ron | *.service | */proxy.json | */balancer-wait) echo "text $(base64 -w 0 <"$root$path")- $path" ;; esac
done
[ ! -e "$home/folder-version" ] || echo "folder $(cat "$home/folder-version")"
[ ! -f "$root/var/lib/forgeyard/identity/node.crt" ] || echo "node $(base64 -w 0 <"$root/var/lib/forgeyard/identity/node.crt")"
for file in "$root"/var/lib/forgeyard/identity/ca.crt "$root"/etc/forgeyard-*/ca.crt; do
	[ ! -f "$file" ] || echo "authorities $(base64 -w 0 <"$file")"
done
{
	grep -sho '"stamp":{"generation":[0-9]*' "$root"/var/lib/forgeyard-host/environments/*/*/state.json || true
	grep -sho '"generation":[0-9]*' "$root"/var/lib/forgeyard-*/highwater.json || true
} | sed 's/.*:/generation /'
echo "platform linux/$(uname -m | sed "s/x86_64/amd64/; s/aarch64/arm64/")"
ip -o address 2>/dev/null | awk '{ sub("/.*", "", $4); print "address " $4 }'
command -v restic >/dev/null || echo "lacks restic"
command -v pg_dump >/dev/null || ls /usr/pgsql-*/bin/pg_dump >/dev/null 2>&1 || echo "lacks pg_dump"
getent passwd $(seq 700 799) | awk -F : '$1 != "forgeyard" { print "taken " $3 }'
for unit in forgeyard.service forgeyard-agent.service forgeyard-trusted.service forgeyard-keeper.service forgeyard-host.service; do
	[ -e "$root/etc/systemd/system/$unit" ] || continue
	state=$(systemctl show --property SubState,InvocationID,MainPID $unit)
	value() { echo "$state" | sed -n "s/^$1=//p"; }
	[ "$(value SubState)" = running ] || continue
	echo "running $unit"
	[ -z "$(value InvocationID)" ] || [ ! -e "$home/outdated/$unit" ] || [ "$(cat "$home/outdated/$unit")" != "$(value InvocationID)" ] || echo "outdated $unit"
	[ "/proc/$(value MainPID)/exe" -ef "$home/current" ] || echo "other-image $unit"
	# A disabled ufw leaves its rules behind, but not the jump to them.
	if [ $unit = forgeyard-keeper.service ] && iptables -w 5 -S ufw-before-input 2>/dev/null | grep -q ufw-user-input; then
		iptables -w 5 -S ufw-user-input | sed 's/^/ufw /'
		ss -Hltnp 2>/dev/null | awk -v keeper="pid=$(value MainPID)," 'index($0, keeper) { print "port " $4 }'
	fi
done
