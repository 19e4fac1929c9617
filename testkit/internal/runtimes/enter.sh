# enter DIR FORGEYARD TEST ARG...: the first process of a test's namespaces. It gives the runtime folders and
# settings of its own at the usual paths, and runs the test binary. When it ends, the kernel ends all other processes.
dir=$1
chmod 755 "$dir"
mkdir "$dir/bin" "$dir/home" "$dir/state"
mkdir -m 1777 "$dir/tmp"
# An ordinary user may be unable to reach the originals.
ln "$2" "$dir/bin/forgeyard" 2>/dev/null || cp "$2" "$dir/bin/forgeyard"
ln "$3" "$dir/bin/test.bin" 2>/dev/null || cp "$3" "$dir/bin/test.bin"
shift 3
unset DOCKER_HOST DOCKER_CONTEXT DOCKER_CONFIG CONTAINER_HOST CONTAINERS_CONF CONTAINERS_STORAGE_CONF FORGEYARD_CONTAINER_ARGS
unset XDG_RUNTIME_DIR XDG_CONFIG_HOME XDG_DATA_HOME DBUS_SESSION_BUS_ADDRESS
export XDG_CACHE_HOME="${XDG_CACHE_HOME:-$HOME/.cache}" HOME="$dir/home" TMPDIR="$dir/tmp" FORGEYARD_BIN="$dir/bin/forgeyard" FORGEYARD_TEST_RUNTIME_DIR="$dir"

ip link set lo up
mount -t tmpfs -o mode=755 run /run
mount --bind "$dir/state" /var/lib
mkdir "$dir/etc" "$dir/etc-work"
mount -t overlay -o "lowerdir=/etc,upperdir=$dir/etc,workdir=$dir/etc-work" etc /etc
# Podman makes some of its own mounts only on a shared tree. These peers are all in this namespace.
mount --make-rshared /

rm -rf /etc/docker /etc/cni /etc/containers/networks /etc/resolv.conf
echo 'nameserver 127.0.0.1' >/etc/resolv.conf
# A bridge takes the lowest MAC address of its ports, unless one has been set. So it changes as containers come and go,
# and a request that is under way can stall for a minute. Debian 12's netavark sets none, and no udev runs here.
mkdir "$dir/podman"
cat >"$dir/podman/netavark" <<'END'
#!/bin/sh
PATH=/usr/lib/podman:/usr/libexec/podman:$PATH netavark "$@" || exit
ip -brief link show type bridge | while read -r name _ address _; do
	case $name in podman*) ip link set "$name" address "$address" ;; esac
done
END
chmod 755 "$dir/podman" "$dir/podman/netavark"
mkdir -p /etc/containers
cat >/etc/containers/containers.conf <<END
[containers]
default_ulimits = ["nofile=1024:1024", "nproc=4096:4096"]
[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "none"
helper_binaries_dir = ["$dir/podman", "/usr/lib/podman", "/usr/libexec/podman"]
[network]
network_backend = "netavark"
END
printf '[storage]\ndriver = "overlay"\nrunroot = "/run/containers/storage"\ngraphroot = "/var/lib/containers/storage"\n' >/etc/containers/storage.conf
mkdir -p /etc/containers/registries.conf.d
printf '[[registry]]\nlocation = "127.0.0.1:%s"\ninsecure = true\n' 5000 5001 >/etc/containers/registries.conf.d/test.conf

as=
if [ "$FORGEYARD_TEST_RUNTIME" = rootless ]; then
	id=47000
	echo "tester:x:$id:$id::$HOME:/bin/sh" >>/etc/passwd
	echo "tester:x:$id:" >>/etc/group
	echo tester:4700000:65536 | tee /etc/subuid >/etc/subgid
	# slirp4netns needs this device with the mode that udev gives it.
	mount -t tmpfs -o mode=755 net /dev/net
	mknod -m 666 /dev/net/tun c 10 200
	# There is no /run/user/ID, as for an installed agent that does not linger, so each job gets a runtime folder below /tmp.
	export XDG_RUNTIME_DIR=/run/tester USER=tester LOGNAME=tester XDG_CACHE_HOME="$HOME/.cache"
	mkdir -p "$XDG_RUNTIME_DIR"
	chmod 700 "$XDG_RUNTIME_DIR"
	chown $id:$id "$XDG_RUNTIME_DIR" "$HOME"
	as="setpriv --reuid $id --regid $id --clear-groups"
fi
# This shell stays, because it collects the processes that lose their parent.
$as "$dir/bin/test.bin" "$@"
exit
