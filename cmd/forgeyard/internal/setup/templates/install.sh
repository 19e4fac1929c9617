#!/bin/sh
# Installs and starts Forgeyard on {{.Host}}. Run it there as root. It replaces no file that exists.
set -eu
cd "$(dirname "$0")"
root=${DESTDIR:-}

account() { # NAME
	id "$1" >/dev/null 2>&1 || useradd --system --user-group --home-dir "/var/lib/$1" --shell /usr/sbin/nologin "$1"
}
directory() { # OWNER PATH...
	owner=$1
	shift
	for path; do
		[ -d "$root$path" ] || { mkdir -p "$root$path" && chmod 700 "$root$path" && chown "$owner:" "$root$path"; }
	done
}
put() { # OWNER MODE DIRECTORY FILE...
	owner=$1 mode=$2 into=$root$3
	shift 3
	for file; do
		to=$into/${file##*/}
		[ -e "$to" ] || { install -D -m "$mode" "$file" "$to.new" && chown "$owner:" "$to.new" && mv "$to.new" "$to"; }
	done
}

# The units start the link "current", which a rolling upgrade moves to another binary.
put root 755 /opt/forgeyard forgeyard
[ -L "$root/opt/forgeyard/current" ] || ln -s forgeyard "$root/opt/forgeyard/current"
mkdir -p "$root/usr/local/bin"
[ -e "$root/usr/local/bin/forgeyard" ] || ln -s "$root/opt/forgeyard/current" "$root/usr/local/bin/forgeyard"
{{- if .Daemon}}

account forgeyard
directory forgeyard /etc/forgeyard /etc/forgeyard/token-keys /var/lib/forgeyard /var/lib/forgeyard/identity
put forgeyard 600 /etc/forgeyard daemon/forgeyard.ron daemon/environment daemon/api.crt daemon/api.key daemon/postgres-*.url
put forgeyard 600 /etc/forgeyard/token-keys daemon/token.pub
put forgeyard 600 /var/lib/forgeyard/identity daemon/node.crt daemon/node.key daemon/ca.crt
# The ticket says how this node becomes a member. A waiting node gets the newest; one that used its own gets none.
ticket=$root/var/lib/forgeyard/first-start.json
if [ -e daemon/first-start.json ] && { [ -e "$ticket" ] || [ ! -e "$root/var/lib/forgeyard/raft" ]; }; then
	rm -f "$ticket"
	put forgeyard 600 /var/lib/forgeyard daemon/first-start.json
fi
put root 644 /etc/systemd/system forgeyard.service
{{- end}}
{{- if .Agent}}

account forgeyard-agent
directory forgeyard-agent /etc/forgeyard-agent /var/lib/forgeyard-agent
put forgeyard-agent 600 /etc/forgeyard-agent agent/agent.crt agent/agent.key agent/ca.crt
put root 644 /etc/systemd/system forgeyard-agent.service
{{- end}}
{{- if .DeployHost}}

account forgeyard-host
directory forgeyard-host /etc/forgeyard-host
put forgeyard-host 600 /etc/forgeyard-host host/host.crt host/host.key host/ca.crt
put root 644 /etc/systemd/system forgeyard-keeper.service forgeyard-host.service
{{- end}}

systemctl daemon-reload
systemctl enable --now{{if .Daemon}} forgeyard.service{{end}}{{if .Agent}} forgeyard-agent.service{{end}}{{if .DeployHost}} forgeyard-keeper.service forgeyard-host.service{{end}}
