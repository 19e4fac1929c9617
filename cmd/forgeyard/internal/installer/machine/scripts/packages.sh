# packages NAME...: installs packages by their names in Debian. It prints only why that has failed.
export DEBIAN_FRONTEND=noninteractive LC_ALL=C
log=$(mktemp)
trap 'rm -f "$log"' EXIT
fail() {
	tail -n 15 "$log" >&2
	exit 1
}
if ! command -v apt-get >/dev/null; then
	names=$(printf '%s\n' "$@" | sed 's/^sqlite3$/sqlite/; s/^postgresql-client$/postgresql/')
	dnf install --assumeyes $names >"$log" 2>&1 </dev/null || fail
	exit
fi

# The packages would start servers with their own settings. Masks keep them from that, and outlast an interruption.
units=
for package; do
	case $package in
	etcd-server) units="$units etcd.service" ;;
	haproxy) units="$units haproxy.service" ;;
	postgresql-[0-9]*)
		mkdir -p /etc/postgresql-common/createcluster.d
		echo 'create_main_cluster = false' >/etc/postgresql-common/createcluster.d/forgeyard.conf
		;;
	esac
done
[ -z "$units" ] || systemctl mask --quiet $units
get() { apt-get --yes --quiet -o DPkg::Lock::Timeout=300 "$@" >"$log" 2>&1 </dev/null; }
# A new machine may have no list of packages yet, or an outdated one.
if ! get install "$@"; then
	dpkg --configure --pending >/dev/null 2>&1 </dev/null || true
	get update || true
	get install "$@" || fail
fi
rm -f /etc/postgresql-common/createcluster.d/forgeyard.conf
for unit in $units; do
	systemctl unmask --quiet "$unit"
	systemctl disable --quiet "$unit" 2>/dev/null
done
