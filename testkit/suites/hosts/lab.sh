#!/bin/bash
# Test hosts with real systemd, sshd and sudo. Each is a set of namespaces over an overlay of one Debian folder, on a
# bridge in a network namespace that has no way out. It needs root. LAB is a scratch folder, and BASE the Debian folder.
set -eu
cgroups=/sys/fs/cgroup
[ ! -d $cgroups/unified ] || cgroups=$cgroups/unified
cgroups=$cgroups/$(basename "${LAB:-none}")
hub() { nsenter -t "$(cat "$LAB/run/hub.pid")" -n "$@"; }
init_of() { pgrep -P "$(cat "$LAB/run/$1.pid")"; }
await() { for _ in $(seq 600); do "$@" && return; sleep .05; done; echo "gave up waiting for: $*" >&2; exit 1; }
has_own_network() { [ "$(readlink "/proc/$1/ns/net")" != "$(readlink /proc/self/ns/net)" ]; }
remove_cgroup() { [ ! -d "$1" ] || find "$1" -depth -type d -exec rmdir {} + 2>/dev/null; }

case $1 in
base) # base [RELEASE]: makes BASE a minimal Debian, by default 13. That takes minutes, so the folder is kept
	mkdir -p "$(dirname "$BASE")"
	exec 9>"$BASE.lock"
	flock 9
	[ ! -e "$BASE/ready" ] || exit 0
	rm -rf "$BASE"
	mkdir -p "$BASE"
	mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Origin: Debian' 'Label: Debian' | head -1)
	debootstrap --variant=minbase --include=systemd,systemd-sysv,dbus,openssh-server,openssh-client,sudo,iproute2,procps,curl,ca-certificates,libpam-systemd,busybox,git \
		"${2:-trixie}" "$BASE" $mirror >"$BASE.log"
	# These units would change the machine itself, or fail without its devices.
	for unit in systemd-{sysctl,binfmt,modules-load,pstore,random-seed,remount-fs}.service proc-sys-fs-binfmt_misc.automount \
		sys-kernel-{debug,tracing,config}.mount sys-fs-fuse-connections.mount dev-hugepages.mount systemd-journald-audit.socket \
		{console-getty,getty-static,getty@tty1,e2scrub_reap}.service {apt-daily,apt-daily-upgrade,fstrim,e2scrub_all}.timer; do
		ln -sf /dev/null "$BASE/etc/systemd/system/$unit"
	done
	: >"$BASE/etc/machine-id"
	: >"$BASE/etc/resolv.conf"
	sed -i 's/^hosts:.*/hosts: files/' "$BASE/etc/nsswitch.conf"
	printf '127.0.0.1 localhost\n10.0.0.1 db.example.org\n' >"$BASE/etc/hosts"
	for n in $(seq 2 40); do echo "10.0.0.$n h$n"; done >>"$BASE/etc/hosts"
	echo '/srv/share /mnt/shared none bind 0 0' >"$BASE/etc/fstab"
	chroot "$BASE" sh -ec 'useradd -m -s /bin/bash installer
		printf "installer ALL=(ALL) NOPASSWD:ALL\nDefaults umask=077\n" >/etc/sudoers.d/installer
		mkdir /home/installer/.ssh; cd /home/installer/.ssh; ssh-keygen -q -t ed25519 -N "" -f id_ed25519; cp id_ed25519.pub authorized_keys
		echo "10.0.0.* $(cat /etc/ssh/ssh_host_ed25519_key.pub)" >/etc/ssh/ssh_known_hosts; chown -R installer: .'
	rm -f "$BASE"/var/cache/apt/archives/*.deb
	touch "$BASE/ready"
	;;
extend) # extend FOLDER PACKAGE...: makes BASE a copy of the Debian FOLDER with further packages, and keeps it too
	# A package written as cached:NAME is only downloaded, with those that it recommends, so that a host can install it later.
	exec 9>"$BASE.lock"
	flock 9
	[ ! -e "$BASE/ready" ] || exit 0
	rm -rf "$BASE"
	mkdir "$BASE"
	tar -C "$2" --exclude ./ready -c . | tar -C "$BASE" -xp
	printf '#!/bin/sh\nexit 101\n' | install /dev/stdin "$BASE/usr/sbin/policy-rc.d" # no package may start its service here
	unshare -m -p -f bash "$0" install "${@:3}" >"$BASE.log" 2>&1 || { tail -n 20 "$BASE.log"; exit 1; }
	rm "$BASE/usr/sbin/policy-rc.d"
	touch "$BASE/ready"
	;;
install) # runs in a mount namespace of its own, in which BASE borrows this machine's way to the Debian mirror
	mount -t proc proc "$BASE/proc"
	for file in resolv.conf nsswitch.conf hosts; do mount --bind "/etc/$file" "$BASE/etc/$file"; done
	installed=() cached=()
	for package in "${@:2}"; do
		if [[ $package = cached:* ]]; then cached+=("${package#cached:}"); else installed+=("$package"); fi
	done
	apt() { DEBIAN_FRONTEND=noninteractive LC_ALL=C chroot "$BASE" apt-get -y "$@"; }
	apt update
	apt install --no-install-recommends -o Dpkg::Options::=--force-unsafe-io "${installed[@]}"
	apt clean
	apt install --download-only "${cached[@]}"
	;;
net) # The network lasts as long as make hosttest may take, in case nobody ends the lab.
	mkdir -p "$LAB/run" "$LAB/share" "$cgroups"
	setsid unshare -n sleep 9000 </dev/null >/dev/null 2>&1 &
	echo $! >"$LAB/run/hub.pid"
	await has_own_network $!
	hub sh -ec 'ip link set lo up; ip link add br0 address 02:00:00:00:00:01 type bridge; ip addr add 10.0.0.1/24 dev br0; ip link set br0 up'
	;;
boot) # boot N: the host 10.0.0.N. Its disk is $LAB/hosts/N, and survives a reboot. It keeps the BASE of its first boot
	mkdir -p "$LAB/hosts/$2"/{upper,work,root} "$cgroups/$2"
	[ -e "$LAB/hosts/$2/base" ] || ln -s "$BASE" "$LAB/hosts/$2/base"
	setsid bash -c "echo \$\$ >$cgroups/$2/cgroup.procs; exec unshare -n -m -u -i -C -p -f --kill-child bash $0 inside $2" </dev/null >"$LAB/run/$2.log" 2>&1 &
	echo $! >"$LAB/run/$2.pid"
	await has_own_network $!
	hub ip link del "v$2" 2>/dev/null || true
	hub ip link add "v$2" type veth peer name eth0 address "02:00:00:00:01:$2" netns $!
	hub ip link set "v$2" master br0 up
	await test -S "/proc/$(await init_of "$2")/root/run/systemd/private"
	;;
inside)
	disk=$LAB/hosts/$2 root=$LAB/hosts/$2/root
	mount -t overlay overlay -o "lowerdir=$disk/base,upperdir=$disk/upper,workdir=$disk/work" "$root"
	cd "$root"
	mount -t proc proc proc
	mount --bind -o ro proc/sys proc/sys # systemd must not set the machine's sysctls
	mount -t sysfs -o ro sysfs sys
	mount -t cgroup2 cgroup2 sys/fs/cgroup
	mount -t tmpfs -o mode=755 tmpfs dev
	mkdir dev/{pts,shm,net}
	for device in null:1:3 zero:1:5 full:1:7 random:1:8 urandom:1:9 tty:5:0 net/tun:10:200; do
		IFS=: read -r name major minor <<<$device
		mknod -m 666 "dev/$name" c "$major" "$minor"
	done
	mount -t devpts -o newinstance,ptmxmode=666,gid=5,mode=620 devpts dev/pts
	ln -s pts/ptmx dev/ptmx
	mount -t tmpfs -o mode=755 tmpfs run
	# The settings below /proc/sys/net belong to the host's own network, so they stay writable. The second /proc also stays,
	# because a user namespace may mount /proc only while one has nothing mounted on top of it.
	mkdir -m 700 run/lab run/lab/proc
	mount -t proc proc run/lab/proc
	mount --bind run/lab/proc/sys/net proc/sys/net
	mkdir -p mnt/shared srv/share .old
	for store in containers docker; do # The runtimes' overlays cannot be stored on an overlay.
		mkdir -p "var/lib/$store" "$disk/$store"
		mount --bind "$disk/$store" "var/lib/$store"
	done
	mount --bind "$LAB/share" srv/share # stands for a file server; fstab mounts it
	hostname "h$2"
	echo "h$2" >etc/hostname
	await ip link set eth0 up 2>/dev/null
	ip link set lo up
	ip addr add "10.0.0.$2/24" dev eth0 # and no default route
	pivot_root . .old
	hash -r
	umount -l /.old
	mount --make-rshared /
	exec env -i container=lab /usr/bin/setpriv --bounding-set -sys_module,-sys_time,-sys_rawio /lib/systemd/systemd
	;;
emulate) # emulate N FOLDER: the host 10.0.0.N is a virtual machine, which boots the kernel of the Debian FOLDER
	mkdir -p "$LAB/hosts/$2"/{upper,work,root} "$cgroups/$2"
	unshare -m bash "$0" disk "$2" "$3"
	hub sh -ec "ip tuntap add v$2 mode tap; ip link set v$2 master br0 up"
	# Software emulation works on every machine. The parent shell is there because init_of looks for a child.
	setsid bash -c 'echo $$ >"$0"; "$@"; exit' "$cgroups/$2/cgroup.procs" bash "$0" hub qemu-system-x86_64 -accel tcg -smp 1 -m 2048 \
		-nodefaults -display none -serial "file:$LAB/run/$2.console" -kernel "$3/vmlinuz" \
		-append 'root=/dev/nvme0n1 rw rootwait console=ttyS0 net.ifnames=0 mitigations=off log_buf_len=4M' \
		-drive "file=$LAB/hosts/$2/disk,format=raw,if=none,id=disk,cache=unsafe" -device nvme,drive=disk,serial=lab -device virtio-rng-pci \
		-netdev "tap,id=net,ifname=v$2,script=no,downscript=no" -device "virtio-net-pci,netdev=net,romfile=,mac=02:00:00:00:01:$2" \
		</dev/null >"$LAB/run/$2.log" 2>&1 &
	echo $! >"$LAB/run/$2.pid"
	;;
disk) # runs in a mount namespace of its own. The disk has the Debian folder, and the files that the share has now
	disk=$LAB/hosts/$2
	mount -t overlay overlay -o "lowerdir=$3,upperdir=$disk/upper,workdir=$disk/work" "$disk/root"
	cd "$disk/root"
	rm etc/systemd/system/systemd-{sysctl,modules-load}.service # this machine has a kernel of its own to set up
	: >etc/fstab
	echo "h$2" >etc/hostname
	printf '[Match]\nName=eth0\n[Network]\nAddress=10.0.0.%s/24\nGateway=10.0.0.1\n' "$2" >etc/systemd/network/eth0.network
	ln -sf /usr/lib/systemd/system/systemd-networkd.service etc/systemd/system/multi-user.target.wants/
	cp -r "$LAB/share" srv/
	mke2fs -q -t ext4 -E lazy_itable_init=0 -d . "$disk/disk" 6G
	;;
on) # on N COMMAND...: like a login, the command has a session of its own, so sudo and apt leave the caller's terminal alone
	exec setsid --wait nsenter -t "$(init_of "$2")" -a env -i PATH=/usr/local/bin:/usr/sbin:/usr/bin HOME=/root "${@:3}"
	;;
hub)
	exec nsenter -t "$(cat "$LAB/run/hub.pid")" -n "${@:2}"
	;;
off) # off N: a power cut, or the end of a host that has shut down
	[ -e "$LAB/run/$2.pid" ] || exit 0
	hub ip link set "v$2" down 2>/dev/null || true # first, or the kernel would tell the peers that the connections have ended
	if pid=$(init_of "$2"); then kill -9 "$pid"; fi
	await remove_cgroup "$cgroups/$2"
	rm "$LAB/run/$2.pid"
	;;
firmware) # boots each host again that has shut itself down
	for file in "$LAB"/run/[0-9]*.pid; do
		host=$(basename "$file" .pid)
		init_of "$host" >/dev/null || { bash "$0" off "$host"; bash "$0" boot "$host"; echo "booted $host"; }
	done
	;;
end)
	for file in "$LAB"/run/[0-9]*.pid; do bash "$0" off "$(basename "$file" .pid)"; done
	kill "$(cat "$LAB/run/hub.pid")"
	remove_cgroup "$cgroups"
	;;
esac
