# uninstall [--again] STORE ROLE...: removes the roles' units, keys, data and users, and the binaries. The artifact store stays, and so do the data and secrets of services.
# --again prepares another restore: it sets the services' data aside, and keeps the users and what the machine knows of its name.
again=
[ "$1" != --again ] || { again=yes; shift; }
root=${DESTDIR:-} store=$(realpath -m "${DESTDIR:-}${1:-/none}") units= users=
shift
for role; do
	case $role in
	daemons) units="$units forgeyard.service" users="$users forgeyard" ;;
	agents) units="forgeyard-agent.service $units" users="$users forgeyard-agent" ;;
	trusted_agents) units="forgeyard-trusted.service $units" users="$users forgeyard-trusted" ;;
	deploy_hosts) units="forgeyard-host.service forgeyard-keeper.service $units" users="$users forgeyard-host" ;;
	esac
done
address=$(sed -n 's|^ExecStartPre=.* ip address replace \([^ ]*\) dev lo .*|\1|p' "$root/etc/systemd/system/forgeyard-keeper.service" 2>/dev/null) || true
for unit in $units; do
	[ -e "$root/etc/systemd/system/$unit" ] || continue
	systemctl disable --quiet --now $unit
	systemctl reset-failed $unit 2>/dev/null || true
	rm -rf "$root/etc/systemd/system/$unit" "$root/etc/systemd/system/$unit.d"
done
case $units in *forgeyard-keeper.service*)
	systemctl stop forgeyard-runtime.target 2>/dev/null || true
	for file in "$root"/etc/systemd/system/*.d/forgeyard-runtime.conf; do
		rm -f "$file"
		rmdir "${file%/*}" 2>/dev/null || true
	done
	rm -f "$root/etc/systemd/system/forgeyard-runtime.target" "$root/etc/needrestart/conf.d/forgeyard.conf"
	rm -f "$root/var/lib/forgeyard-host/proxy.json" "$root/var/lib/forgeyard-host/balancer-wait"
	rmdir "$root/etc/needrestart/conf.d" "$root/etc/needrestart" 2>/dev/null || true
	;;
esac
for user in $users; do # its user manager, which served Podman, would keep the user from being deleted
	if [ -z "$root" ] && agent=$(id -u $user 2>/dev/null) && [ -e "/etc/systemd/system/user@$agent.service.d/forgeyard.conf" ]; then
		loginctl disable-linger $user || true
		systemctl stop "user@$agent.service" "user-$agent.slice" || true
		rm -r "/etc/systemd/system/user@$agent.service.d"
	fi
done
systemctl daemon-reload
if [ -n "$again" ] && [ -e "$root/var/lib/forgeyard-host/environments" ]; then
	aside=$(mktemp -d "$root/var/lib/forgeyard-host/set-aside-$(date -u +%Y%m%dT%H%M%SZ)-XXXXXX")
	find -H "$root/var/lib/forgeyard-host/environments" -mindepth 1 -maxdepth 1 -exec mv -t "$aside" {} +
	echo "moved the services' files to $aside"
fi
# empty DIRECTORY: removes it, except for the store and for mounts.
empty() {
	[ ! -L "$1" ] || { echo "kept $1, which is a link, and all that it leads to"; return; }
	for path in "$1"/* "$1"/.[!.]* "$1"/..?*; do
		case $again$path in "yes$home/own-name" | "yes$home/public-address") continue ;; esac
		real=$(realpath -m "$path")
		case $store/ in "$real"/*) continue ;; esac
		case $real/ in "$store"/*) continue ;; esac
		mountpoint -q "$path" || rm -rf --one-file-system "$path"
	done
	rmdir "$1" 2>/dev/null || true
}
for user in $users; do
	empty "$root/etc/$user"
	[ $user = forgeyard-host ] || empty "$root/var/lib/$user"
	[ -n "$root$again" ] || ! id $user >/dev/null 2>&1 || userdel $user
done
# This comes last, because a repeated removal looks for the owner there. A unit that was set up by hand keeps its binary.
if grep -qs /opt/forgeyard/ "$root"/etc/systemd/system/forgeyard*.service; then
	rm -f "$home/owner" "$home/installed" "$home/installed-keys" "$home/folder-version"
else
	[ "$(readlink "$root/usr/local/bin/forgeyard")" != "$home/current" ] || rm "$root/usr/local/bin/forgeyard"
	empty "$home"
fi
[ -z "$again" ] || exit 0
case $units in *forgeyard-keeper.service*) ;; *) exit 0 ;; esac
# kept WHAT COMMAND: the operator may be on a host that still serves, so the command does nothing on any other machine.
# Machines from one disk image may share their id, so it also does nothing where Forgeyard is installed.
kept() {
	id=$(cat "$root/etc/machine-id" 2>/dev/null) || true
	echo "kept $1${id:+; to remove that, run on that machine: grep -qx $id /etc/machine-id && test ! -e /opt/forgeyard/owner && $2}"
}
[ -z "$address" ] || kept "the private address until the next reboot" "sudo ip address delete $address dev lo"
runtime=$(grep -sxE 'docker|podman' "$root/var/lib/forgeyard-host/container-runtime") || true
# Removing an image by this name keeps it if it also has a name of the user's.
list="images --format {{.Repository}} | grep ^localhost/forgeyard-"
if [ -n "$runtime" ] && sh -c "$runtime $list" >/dev/null 2>&1; then
	kept "the services' images" "sudo $runtime $list | xargs sudo $runtime rmi"
fi
[ ! -e "$root/var/lib/forgeyard-host" ] ||
	kept "/var/lib/forgeyard-host, which has the services' data and secrets" "sudo rm -r --one-file-system /var/lib/forgeyard-host"
