# patroni NAME VERB [ARGUMENT...]: observes or changes this machine's part of the Patroni cluster NAME.
name=$1 verb=$2
shift 2
export LC_ALL=C
cd /
etcd() { # ARGUMENT...
	endpoint=$(sed -n 's/^ETCD_ADVERTISE_CLIENT_URLS=//p' /etc/default/etcd)
	timeout 15 etcdctl --endpoints "$endpoint" --cacert /etc/etcd/ca.crt --cert /etc/etcd/server.pem \
		--key /etc/etcd/server.pem "$@" </dev/null
}
control() { timeout 60 patronictl -c /etc/patroni/config.yml "$@"; }
fact() { echo "$1 $(printf '%s' "$2" | base64 -w 0)"; }

case $verb in
state) # state: prints one fact a line
	[ ! -e /etc/patroni/forgeyard.sum ] || echo "stamp $(cat /etc/patroni/forgeyard.sum)"
	[ ! -e "/var/lib/etcd/$name/member/wal" ] || echo has etcd
	[ ! -e "/var/lib/postgresql/$name/PG_VERSION" ] || echo has postgresql
	! command -v haproxy >/dev/null || echo has haproxy
	PGCONNECT_TIMEOUT=2 runuser -u postgres -- psql -XAtqw -h /var/run/postgresql -p 5440 2>/dev/null </dev/null \
		-c "SELECT 'has barred-owner' FROM pg_roles WHERE rolname = 'forgeyard_owner' AND NOT (rolreplication
			AND has_parameter_privilege('pg_database_owner', 'session_replication_role', 'SET'))" || :
	for unit in etcd patroni forgeyard-haproxy; do
		case $(systemctl is-active $unit) in active | activating | reloading) echo "runs $unit" ;; esac
	done
	;;
view) # view: prints what the cluster knows, and fails without etcd's quorum
	members=$(etcd member list --write-out json)
	fact members "$members"
	fact servers "$(control list --format json </dev/null 2>/dev/null)"
	fact settings "$(control show-config </dev/null 2>/dev/null)"
	;;
file) # file: prints Patroni's configuration
	fact file "$(cat /etc/patroni/config.yml)"
	;;
configure) # configure STAMP: installs the files of the archive on standard input, and restarts nothing
	files=$(mktemp -d)
	trap 'rm -r "$files"' EXIT
	tar -x -C "$files"
	put() { # FILE OWNER MODE PATH
		! cmp -s "$files/$1" "$4" || return 0
		install -D -o "$2" -m "$3" "$files/$1" "$4.new"
		mv "$4.new" "$4"
	}
	put ca.crt root 644 /etc/patroni/ca.crt
	put forgeyard-haproxy.service root 644 /etc/systemd/system/forgeyard-haproxy.service
	if [ -e "$files/config.yml" ]; then
		# Every server needs the locale that config.yml names.
		if ! locale -a | grep -qx en_US.utf8; then
			grep -q '^en_US.UTF-8 ' /etc/locale.gen || echo 'en_US.UTF-8 UTF-8' >>/etc/locale.gen
			locale-gen >/dev/null
		fi
		put ca.crt root 644 /etc/etcd/ca.crt
		put server.pem etcd 600 /etc/etcd/server.pem # etcd reads it for each connection.
		put server.pem postgres 600 /etc/patroni/server.pem
		put renew-slot.sh root 644 /etc/patroni/renew-slot.sh
		put config.yml postgres 600 /etc/patroni/config.yml
		for unit in etcd patroni; do put restart.conf root 644 /etc/systemd/system/$unit.service.d/restart.conf; done
	fi
	systemctl daemon-reload
	# A reload of HAProxy closes its connections, so only a change causes one.
	put haproxy.cfg root 644 /etc/patroni/haproxy.cfg
	if ! cmp -s /etc/patroni/haproxy.cfg /etc/patroni/haproxy.loaded; then
		systemctl try-reload-or-restart forgeyard-haproxy
		cp /etc/patroni/haproxy.cfg /etc/patroni/haproxy.loaded
	fi
	systemctl enable --quiet --now forgeyard-haproxy
	! systemctl is-active --quiet patroni || systemctl reload patroni # This reloads PostgreSQL too.
	echo "$1" >/etc/patroni/forgeyard.sum
	sync
	;;
start-etcd) # start-etcd: starts a new member, whose settings are on standard input
	cat >/etc/default/etcd.new
	mv /etc/default/etcd.new /etc/default/etcd
	systemctl unmask --quiet etcd
	systemctl enable --quiet etcd
	systemctl restart --no-block etcd # etcd finishes its start only when it has a quorum.
	;;
start) # start UNIT
	systemctl enable --quiet --now --no-block "$1"
	;;
member) # member ARGUMENT...: changes the members of etcd
	etcd member "$@" >/dev/null
	;;
edit) # edit: merges standard input into the settings that all servers share
	control edit-config --force --quiet --apply - >/dev/null
	;;
sql) # sql: runs standard input on this machine's server
	runuser -u postgres -- psql -Xqw -v ON_ERROR_STOP=1 -h /var/run/postgresql -p "$1" >/dev/null
	;;
erase) # erase AUTHORITY: removes the cluster with its data, if its authority has that digest
	[ -e /etc/patroni/ca.crt ] && [ "$(sha256sum </etc/patroni/ca.crt | cut -d ' ' -f 1)" = "$1" ] || exit 0
	for unit in forgeyard-haproxy patroni etcd; do
		# A clean stop would wait for the members that are gone already.
		systemctl stop --no-block $unit 2>/dev/null || true
		systemctl kill --signal KILL $unit 2>/dev/null || true
		systemctl disable --quiet --now $unit 2>/dev/null || true
		systemctl reset-failed $unit 2>/dev/null || true
	done
	rm -rf "/var/lib/etcd/$name" "/var/lib/postgresql/$name" /etc/etcd/ca.crt /etc/etcd/server.pem \
		/etc/systemd/system/forgeyard-haproxy.service /etc/systemd/system/etcd.service.d/restart.conf \
		/etc/systemd/system/patroni.service.d/restart.conf
	[ ! -e /etc/default/etcd ] || : >/etc/default/etcd
	systemctl daemon-reload
	cd /etc/patroni || exit
	rm -f config.yml renew-slot.sh server.pem haproxy.cfg haproxy.loaded forgeyard.sum ca.crt
	;;
esac
