#!/bin/bash
# setup.sh ADDRESS new|existing|update
#
# install.sh runs this script as root on one machine with Debian 13. "new" and "existing" say whether etcd's cluster exists.
set -euo pipefail

# This changes into the folder of the scripts, and sets address, mode, major and the passwords.
. "$(dirname "$0")/check.sh"

# fill FILE prints a file with this machine's values in place of the words between @ signs.
fill() {
	local text name
	text=$(<"$1")
	text=${text//@ADDRESS@/$address}
	text=${text//@CLUSTER_STATE@/$mode}
	for name in SUPERUSER_PASSWORD REPLICATION_PASSWORD API_PASSWORD; do
		text=${text//@$name@/"${!name}"}
	done
	printf '%s\n' "$text"
}

install_packages() {
	local had_haproxy=$(command -v haproxy || true)
	DEBIAN_FRONTEND=noninteractive apt-get install -y -q "postgresql-$major" locales patroni python3-etcd etcd-server etcd-client haproxy openssl
	# Forgeyard runs HAProxy as the environment patroni/production, so the package's own service is not needed.
	[ -n "$had_haproxy" ] || systemctl disable --now haproxy

	# Every server needs the locale that patroni.yml names.
	if ! grep -q '^en_US.UTF-8 ' /etc/locale.gen; then
		echo 'en_US.UTF-8 UTF-8' >>/etc/locale.gen
		locale-gen
	fi
}

install_configuration() {
	install -D -m 644 ../proxy/ca.crt /etc/etcd/ca.crt
	install -D -m 600 -o etcd ../secrets/server.pem /etc/etcd/server.pem
	install -D -m 644 ../proxy/ca.crt /etc/patroni/ca.crt
	install -D -m 600 -o postgres ../secrets/server.pem /etc/patroni/server.pem
	fill patroni.yml | install -m 600 -o postgres /dev/stdin /etc/patroni/config.yml
	for unit in etcd patroni; do
		install -D -m 644 restart.conf /etc/systemd/system/$unit.service.d/restart.conf
	done
	systemctl daemon-reload
}

if [ "$mode" = update ]; then
	install_configuration
	systemctl reload patroni # This reloads PostgreSQL too. etcd reads its certificate for each connection.
else
	install_packages
	install_configuration
	fill etcd.env | install -m 644 /dev/stdin /etc/default/etcd
	systemctl restart --no-block etcd patroni # etcd finishes its start only when another member is up.
fi
