# survey PACKAGE...: prints what decides whether the machine can join a fleet, one fact a line. It changes nothing.
export LC_ALL=C
cd /
[ ! -r /etc/os-release ] || (
	. /etc/os-release
	echo "system ${ID:-} ${VERSION_ID:-}"
	echo "system-name ${PRETTY_NAME:-}"
)
awk '$1 == "MemTotal:" { print "memory " $2 }' /proc/meminfo
df -Pk "$([ -d /var/lib/postgresql ] && echo /var/lib/postgresql || echo /var/lib)" | awk 'NR == 2 { print "disk " $4 }'
ip -o -4 address 2>/dev/null | awk '$2 !~ /^(podman|docker|br-|cni|veth)/ { sub("/.*", "", $4); print "address " $4 }'
ss -Hlntup 2>/dev/null | awk '{ n = split($7, words, "\""); print "listener " $1 " " $5 " " (n > 1 ? words[2] : "") }'

if command -v apt-cache >/dev/null; then
	apt-cache policy "$@" 2>/dev/null | awk '/^[^ ]/ { name = substr($1, 1, length($1) - 1) }
		$1 == "Installed:" && $2 != "(none)" { print "installed " name " " $2 }
		$1 == "Candidate:" && $2 != "(none)" { print "offered " name " " $2 }'
fi
for program in podman docker restic sqlite3 haproxy; do
	! command -v $program >/dev/null || echo "program $program"
done
for dumper in /usr/lib/postgresql/*/bin/pg_dump /usr/pgsql-*/bin/pg_dump /usr/bin/pg_dump; do
	"$dumper" --version 2>/dev/null | awk '{ print "dumper " $3 }'
done

# The database postgres always exists, so it counts only if it has tables.
used="SELECT 'database ' || datname FROM pg_database
	WHERE NOT datistemplate AND (datname <> 'postgres' OR EXISTS (SELECT FROM pg_stat_user_tables))"
for port in $(pg_lsclusters -h 2>/dev/null | awk '$4 ~ /^online/ { print $3 }'); do
	timeout 10 runuser -u postgres -- psql -XAtw -p "$port" -c "$used" 2>/dev/null </dev/null || true
done
[ ! -e /etc/patroni/config.yml ] || echo patroni
for file in /var/lib/postgresql/*/PG_VERSION /var/lib/etcd/*/member; do
	[ ! -e "$file" ] || [ "$file" = /var/lib/etcd/default/member ] || echo "leftover ${file%/*}"
done
du -sk /var/lib/postgresql/*/base 2>/dev/null | awk '{ sum += $1 } END { print "stored " sum + 0 }'
[ ! -e /etc/patroni/ca.crt ] || echo "authority $(sha256sum </etc/patroni/ca.crt | cut -d ' ' -f 1)"
# Debian's package starts an etcd without settings, which nobody uses as long as it has no keys.
if grep -qs '^ *ETCD_' /etc/default/etcd; then
	echo etcd
elif systemctl is-active --quiet etcd; then
	[ -z "$(timeout 10 etcdctl get --prefix --keys-only --limit 1 '' 2>/dev/null)" ] || echo etcd
fi

# A disabled ufw leaves its rules behind, but not the jump to them.
if iptables -w 5 -S ufw-before-input 2>/dev/null | grep -q ufw-user-input; then
	iptables -w 5 -S | grep -E '^-P |^-A ufw-user-(input|forward) ' | sed 's/^/ufw /'
fi
! grep -qsx docker /var/lib/forgeyard-host/container-runtime || echo uses-docker
