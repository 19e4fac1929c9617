# retain [postgresql]: makes the programs that a server needs start at boot, and survive the removal of Forgeyard's package.
# The argument says that the fleet uses this machine's PostgreSQL. It prints each change, and each one that has failed.
step() { # WHAT COMMAND...
	what=$1 && shift
	if "$@" >/dev/null 2>&1 </dev/null; then echo "$what: $*"; else echo "warning: $what, run: sudo $*"; fi
}
enable() { # UNIT
	[ "$(systemctl is-enabled "$1" 2>/dev/null)" != disabled ] || step "to start it at each boot" systemctl enable "$1"
}

# Debian's postgresql.service starts the units of its clusters, and other systems have one unit.
for unit in $([ -z "${1:-}" ] || systemctl list-units --plain --no-legend --state=running 'postgresql*.service' | cut -d ' ' -f 1); do
	enable "$unit"
	case $unit in postgresql@*) enable postgresql.service ;; esac
done
if grep -qsx docker /var/lib/forgeyard-host/container-runtime || ! command -v podman >/dev/null; then
	[ "$(systemctl is-enabled docker.socket 2>/dev/null)" = enabled ] || enable docker.service
fi

needed='postgresql(-server|-client)?(-[0-9]+)?|podman|docker\.io|docker-(ce|cli|ce-cli)|moby-(engine|cli)|restic|sqlite3?|ca-certificates|iproute2?'
if command -v apt-mark >/dev/null; then
	packages=$(apt-mark showauto | grep -xE "$needed" || true)
	[ -z "$packages" ] || step "to keep them through autoremove" apt-mark manual $packages
elif command -v dnf >/dev/null; then
	packages=$(rpm --query --all --queryformat '%{NAME}\n' | grep -xE "$needed" || true)
	reason=install
	! command -v dnf5 >/dev/null || reason=user
	[ -z "$packages" ] || step "to keep them through autoremove" dnf --assumeyes --disablerepo='*' mark $reason $packages
fi
