#!/bin/sh
# Installs or updates Forgeyard on {{.Host}}, and starts it. Run it there as root; forgeyard fleet apply does so over ssh.
# It restarts nothing, and keeps a file that was edited on the host.
#   --overwrite      replace edited files too
#   --certificates   install only certificates and their keys
#   --secret-keys    install only the keys of stored secrets
#   --uid N          the id for the daemon's user, unless the artifact store has an owner already
set -eu
umask 022
cd "$(dirname "$0")"
root=${DESTDIR:-} overwrite= certificates= uid=
while [ $# -gt 0 ]; do
	case $1 in
	--overwrite) overwrite=yes ;;
	--certificates) certificates=yes overwrite=yes ;;
	--secret-keys) certificates=keys overwrite=yes ;;
	--uid) uid=$2 && shift ;;
	*) echo "unknown option $1" >&2 && exit 2 ;;
	esac
	shift
done
home=$root/opt/forgeyard
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

fail() { echo "$*" >&2; exit 1; }
digest() { sha256sum <"$1" | cut -d ' ' -f 1; }
account() { # NAME [UID]
	id "$1" >/dev/null 2>&1 || useradd --system --user-group ${2:+--uid "$2"} --home-dir "/var/lib/$1" --shell /usr/sbin/nologin "$1"
}
# Below a directory of its own, a job or a daemon can lay links. So root writes only where the whole path is root's.
roots() { # DIRECTORY
	[ -n "$root" ] || [ "$1" = / ] || { [ "$(stat -c %u "$1")$(stat -L -c %u "$1")" = 00 ] && roots "$(dirname "$1")"; }
}
directory() { # OWNER PATH
	if [ -d "$2" ]; then
		return
	elif roots "$(dirname "$2")"; then
		mkdir -p "$2" && chmod 700 "$2" && chown "$1:" "$2"
	else
		runuser -u "$1" -- mkdir -m 700 "$2" </dev/null
	fi
}
put() { # OWNER MODE FILE PATH
	if roots "$(dirname "$4")"; then
		install -T -m "$2" "$3" "$4.new" && chown -h "$1:" "$4.new" && sync "$4.new" && mv -T "$4.new" "$4"
	else
		runuser -u "$1" -- sh -ec 'umask 077; rm -f "$2.new"; cat >"$2.new"; chmod "$1" "$2.new"; sync "$2.new"; mv -T "$2.new" "$2"' - "$2" "$4" <"$3"
	fi || fail "cannot write $4; its directory must belong to $1"
}
# The record has the digest of each file as this script has installed it. A file that differs from it was edited here.
unedited() { cat "$home/installed" "$home/installed-keys" released 2>/dev/null | grep -qxF "$(digest "$root$1") $1"; }
record() { # PATH [DIGEST]
	# The keys of secrets have a record of their own: an earlier release deletes what is in the other one and not in its folder.
	case $1 in */identity/secret.keys)
		[ -z "${2:-}" ] || { echo "$2 $1" >"$work/installed"; put root 600 "$work/installed" "$home/installed-keys"; }
		set -- "$1"
		;;
	esac
	{ awk -v path="$1" '$2 != path' "$home/installed"; [ -z "${2:-}" ] || echo "$2 $1"; } >"$work/installed"
	put root 600 "$work/installed" "$home/installed"
}
# A unit needs a restart for as long as the process lives that was started before the change.
outdate() { [ "$1" = - ] || systemctl show --property InvocationID --value "$1" >"$home/outdated/$1"; }
{{- if .TellsKeeperItsAddress}}
# A running keeper takes a new private address at once. This succeeds if nothing else in its unit changes.
readdress() { # FILE PATH
	[ "$1" = forgeyard-keeper.service ] && [ -z "$root" ] && [ -e "$2" ] && systemctl --quiet is-active "$1" || return 1
	address=$(sed -n 's/^Environment=FORGEYARD_PRIVATE_ADDRESS=//p' "$1")
	[ -n "$address" ] && ! grep -qxF "Environment=FORGEYARD_PRIVATE_ADDRESS=$address" "$2" || return 1
	"$home/current" host address "$address" 2>&1 </dev/null || { echo "the keeper gets its private address only at its next start"; return 1; }
	rest() { grep -v -e '^#' -e FORGEYARD_PRIVATE_ADDRESS -e ' dev lo scope host$' "$1"; }
	[ "$(rest "$1")" = "$(rest "$2")" ]
}
{{- end}}

# A machine is one host of one fleet. A second folder would replace or delete the keys of the first.
[ ! -e "$home/owner" ] || [ "$(cat "$home/owner")" = "$(cat owner)" ] || fail "this machine is installed already, as $(cat "$home/owner"); nothing was changed"

# The units start the link "current", which an upgrade moves to another binary.
mkdir -p "$home/outdated" "$root/usr/local/bin" "$root/etc/systemd/system"
chmod 755 "$home"
[ -e "$home/owner" ] || put root 644 owner "$home/owner"
[ -e "$home/installed" ] || put root 600 /dev/null "$home/installed"
keys=$(awk '$2 ~ /\/identity\/secret.keys$/ { print $2, $1 }' "$home/installed")
[ -z "$keys" ] || record $keys
if [ ! -e "$home/current" ]; then
	put root 755 forgeyard "$home/forgeyard"
	ln -sfn forgeyard "$home/current"
fi
[ -e "$root/usr/local/bin/forgeyard" ] || ln -sfn "$home/current" "$root/usr/local/bin/forgeyard"
{{- if .Daemon}}
{{if .Store}}
# All daemons write to one directory, so their user needs the same id on every host.
store={{shell .Store}}
writable() { runuser -u forgeyard -- test -w "$store"; }
restored() { grep -qs '"restore":' daemon/first-start.json && [ "$(stat -c %u "$store")" = 0 ]; }
if [ -z "$root$certificates" ] && { ! writable || restored; } 2>/dev/null; then
	for mount in{{range .MountUnits}} {{shell .}}{{end}}; do systemctl start "$mount" 2>/dev/null || true; done
	above=$store
	until [ -e "$above" ]; do above=$(dirname "$above"); done
{{- if gt (len .Hosts) 1}}
	[ "$(findmnt -n -o TARGET -T "$above" | tail -1)" != / ] || fail "the artifact store $store is on this host's own disk; mount the share that all daemons use, and add it to /etc/fstab"
{{- end}}
	# A store that is new, or that was copied from a standalone daemon or a backup, is handed over. Any other keeps its owner.
	new=
	if [ ! -e "$store" ] || restored || grep -qs '"adopt":true' daemon/first-start.json || [ "$(stat -c %u "$store")$(ls -A "$store" 2>/dev/null)" = 0 ]; then
		new=yes
	else
		uid=$(stat -c %u "$store")
	fi
	[ "$uid" != 0 ] || fail "the artifact store $store belongs to root and is not empty; name an empty directory in cas.url"
	holder=$(getent passwd "${uid:-none}" | cut -d : -f 1)
	if [ -z "$holder" ] || [ "$holder" = forgeyard ]; then
		account forgeyard "$uid"
		if [ -z "$new" ] && [ "$(id -u forgeyard)" != "$uid" ]; then
			echo "giving the user forgeyard the id $uid, which owns the artifact store"
			systemctl stop forgeyard.service 2>/dev/null || true
			usermod --uid "$uid" forgeyard
			for path in /etc/forgeyard /var/lib/forgeyard; do [ ! -e $path ] || chown -R forgeyard $path; done
		fi
	elif [ -z "$new" ]; then
		fail "the artifact store $store belongs to the id $uid, which is the user $holder here; give that user another id, so that forgeyard can have it"
	fi
	account forgeyard
	[ -z "$new" ] || { mkdir -p "$store" && chown -R forgeyard: "$store"; } 2>/dev/null || runuser -u forgeyard -- mkdir -p "$store" 2>/dev/null || true
	writable || fail "the user forgeyard cannot write to $store; on the file server, create that directory and give it to the id $(id -u forgeyard)"
fi
{{- end}}
account forgeyard
for path in /etc/forgeyard /etc/forgeyard/token-keys /var/lib/forgeyard /var/lib/forgeyard/identity; do directory forgeyard "$root$path"; done
{{- end}}
{{- if .NeedsDockerGroup}}
[ -n "$root$certificates" ] || getent group docker >/dev/null || fail "docker_access names this host, which has no group docker; install Docker first"
{{- end}}
{{- if or .Agent .Trusted}}
# Without root, Podman needs subordinate ids to unpack images. Any job may run podman build, whatever its agent's flags are.
subordinate() { # USER
	[ -z "$root$certificates" ] || return 0
	added=
	for kind in uid gid; do
		touch /etc/sub$kind
		grep -q "^$1:" /etc/sub$kind && continue
		first=$(awk -F : 'BEGIN { free = 100000 } $2 + $3 > free { free = $2 + $3 } END { printf "%.0f", free }' /etc/sub$kind)
		usermod --add-sub${kind}s "$first-$((first + 65535))" "$1" && added=yes || echo "$1 has no subordinate ids, so Podman cannot unpack most images"
	done
	# A Podman that has run before keeps the ids that it had then.
	[ -z "$added" ] || [ ! -e "/var/lib/$1/.local/share/containers" ] ||
		echo "$1 has new subordinate ids; while it runs no job, run as that user: podman system migrate"
	# SELinux lets containers use layers only with the labels that it gives them below /var/lib/containers.
	if selinuxenabled 2>/dev/null && ! semanage fcontext -l -C 2>/dev/null | grep -q "^/var/lib/$1/"; then
		semanage fcontext -a -t container_var_lib_t "/var/lib/$1(/.*)?" &&
			semanage fcontext -a -t container_ro_file_t "/var/lib/$1/.*/storage/overlay(-images|-layers)?(/.*)?" &&
			mkdir -p "/var/lib/$1" && restorecon -R "/var/lib/$1" ||
			echo "Podman needs SELinux labels on /var/lib/$1; install container-selinux and policycoreutils-python-utils, and apply again"
	fi
	! command -v podman >/dev/null || command -v newuidmap >/dev/null || echo "Podman needs newuidmap; install the package uidmap"
}
{{- end}}
{{- if .Trusted}}
account forgeyard-trusted
subordinate forgeyard-trusted
for path in /etc/forgeyard-trusted /var/lib/forgeyard-trusted; do directory forgeyard-trusted "$root$path"; done
{{- end}}
{{- if .Agent}}
account forgeyard-agent
subordinate forgeyard-agent
for path in /etc/forgeyard-agent /var/lib/forgeyard-agent; do directory forgeyard-agent "$root$path"; done
{{- end}}
{{- range .PodmanUsers}}
# Without root, Podman needs a user bus and delegated controllers to enforce limits.
if [ -z "$root$certificates" ]; then
	agent=$(id -u {{.}})
	mkdir -p /etc/systemd/system/{{.}}.service.d "/etc/systemd/system/user@$agent.service.d"
	# A job can start processes through the user bus, so the user's manager hides other users' processes too.
	printf '[Service]\nDelegate=cpu cpuset io memory pids\nProtectProc=invisible\n' >"$work/delegate"
	put root 644 "$work/delegate" "/etc/systemd/system/user@$agent.service.d/forgeyard.conf"
	printf '[Unit]\nWants=user@%s.service\nAfter=user@%s.service\n\n[Service]\nEnvironment=XDG_RUNTIME_DIR=/run/user/%s DBUS_SESSION_BUS_ADDRESS=unix:path=/run/user/%s/bus\n' \
		"$agent" "$agent" "$agent" "$agent" >"$work/podman"
	put root 644 "$work/podman" /etc/systemd/system/{{.}}.service.d/podman.conf
	systemctl daemon-reload
	loginctl enable-linger {{.}} || echo "the user {{.}} cannot linger, so Podman may enforce no limit"
	[ -e /usr/lib/systemd/user/dbus.socket ] || echo "Podman needs a user bus to enforce limits; install the package dbus-user-session"
fi
{{- end}}
{{- if .DeployHost}}
account forgeyard-host
directory forgeyard-host "$root/etc/forgeyard-host"
{{- end}}

: >"$work/replaced"
n=0 foreign=
[ -z "$certificates" ] || [ ! -e "$root/etc/forgeyard/api.crt" ] || unedited /etc/forgeyard/api.crt || foreign=yes
while read -r owner mode unit file path; do
	case $certificates$file in keysdaemon/secret.keys) ;; keys*) continue ;; yes*/extra/*) continue ;; yes*.crt | yes*.key) ;; yes*) continue ;; esac
	new=$(digest "$file")
	if [ -e "$root$path" ] && [ "$(digest "$root$path")" = "$new" ]; then
		grep -qxF "$new $path" "$home/installed" || record "$path" "$new"
		continue
	elif [ -n "$foreign" ] && [ "${path%.*}" = /etc/forgeyard/api ]; then
		# A certificate of another authority is not ours to renew. The record makes later plans keep it, too.
		echo "kept $path, which was edited on this host"
		record "$path" "$new"
		continue
	elif [ -e "$root$path" ]; then
		[ -n "$overwrite" ] || unedited "$path" || { echo "kept $path, which was edited on this host"; continue; }
		case $path in /etc/forgeyard/* | /etc/systemd/*) # the daemon cannot write there
			cp "$root$path" "$work/$((n += 1))"
			echo "$owner $mode $work/$n $path" >>"$work/replaced"
			;;
		esac
	fi
	[ "$owner" != root ] || mkdir -p "$(dirname "$root$path")"
	directory "$owner" "$(dirname "$root$path")"
	{{if .TellsKeeperItsAddress}}readdress "$file" "$path" || {{end}}outdate "$unit"
	put "$owner" "$mode" "$file" "$root$path"
	record "$path" "$new"
done <manifest
[ -z "$certificates" ] || exit 0
{{- if .Daemon}}

# SELinux keeps systemd from passing a pipe of this login to a unit, so the unit writes to a file of its own user.
check() { # BINARY
	systemd-run --quiet --wait --collect -p User=forgeyard -p EnvironmentFile=-/etc/forgeyard/environment \
		/bin/sh -c 'exec "$0" config check /etc/forgeyard/forgeyard.ron >/var/lib/forgeyard/config-check.out 2>&1' "$1" </dev/null && checked=0 || checked=$?
	runuser -u forgeyard -- sh -c 'cat "$0" && rm "$0"' /var/lib/forgeyard/config-check.out </dev/null || true
	return $checked
}
# A daemon that could not start with the new files keeps the old ones.
if [ -z "$root" ] && ! refusal=$(check "$home/current" 2>&1); then
	while read -r owner mode file path; do put "$owner" "$mode" "$file" "$path" && record "$path" "$(digest "$file")"; done <"$work/replaced"
	fail "$refusal"
fi
# The ticket says how this node becomes a member. A waiting node gets the newest; one that used its own gets none.
ticket=$root/var/lib/forgeyard/first-start.json
if [ -e daemon/first-start.json ] && { [ -e "$ticket" ] || [ ! -e "$root/var/lib/forgeyard/raft" ]; }; then
	put forgeyard 600 daemon/first-start.json "$ticket"
fi
{{- end}}

# What the folder no longer has is removed, unless it was edited here, or may be the only copy of a key.
for path in $(awk 'NR == FNR { wanted[$5]; next } !($2 in wanted) { print $2 }' manifest "$home/installed"); do
	if [ -e "$root$path" ] && [ "${path##*/}" != secret.keys ] && unedited "$path"; then
		case $path in /etc/forgeyard/*) outdate forgeyard.service ;; esac
		rm "$root$path"
	fi
	record "$path"
done

systemctl daemon-reload
{{- if .DeployHost}}
# The target orders a shutdown only while it is active, and a keeper that runs already has not started it.
systemctl start --no-block forgeyard-runtime.target
{{- end}}
for unit in{{range .Units}} {{.}}{{end}}; do
	case $(systemctl show --property SubState --value $unit) in auto-restart* | failed) systemctl stop $unit && systemctl reset-failed $unit 2>/dev/null || true ;; esac
	systemctl enable --quiet --now --no-block $unit
	process=$(systemctl show --property InvocationID --value $unit)
	[ -z "$process" ] || [ "$process" != "$(cat "$home/outdated/$unit" 2>/dev/null)" ] || echo "$unit needs a restart"
done
