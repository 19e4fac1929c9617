// This file tests Forgeyard's arm64 binary under QEMU, with Debian 13's arm64 kernel.

//go:build hosts

package hosts

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/scenario"
)

// unpackARM is a script that creates a Debian root file system for arm64 in the folder $1. It extracts the
// packages without installing them, because their installation scripts cannot run on this machine's processor.
const unpackARM = `[ ! -e "$1/ready" ] || exit 0
rm -rf "$1"
mmdebstrap --mode=root --variant=extract --architectures=arm64 --skip=check/qemu --include=linux-image-cloud-arm64,busybox-static,podman,crun,nftables \
	trixie "$1" $(apt-get indextargets --format '$(REPO_URI)' 'Origin: Debian' 'Label: Debian' | head -1)
cd "$1"
for name in bin sbin lib; do [ -e $name ] || ln -s usr/$name $name; done
depmod -b . $(ls usr/lib/modules)
touch ready`

// bootARM boots the folder $1 with the files of $LAB/arm on top of it. The guest reaches the lab's PostgreSQL through QEMU.
const bootARM = `cd $LAB; mkdir arm-root
unshare -m sh -ec 'mount -t overlay overlay -o "lowerdir=arm:$0" arm-root; mke2fs -q -t ext4 -d arm-root arm-disk 3G' "$1"
exec timeout 14m qemu-system-aarch64 -machine virt -cpu neoverse-n1 -accel tcg -smp 2 -m 2048 -nodefaults -display none -serial stdio -no-reboot \
	-kernel "$1"/boot/vmlinuz-* -append 'root=/dev/nvme0n1 rw rootwait init=/init quiet panic=-1 mitigations=off' \
	-drive file=arm-disk,format=raw,if=none,id=disk,cache=unsafe -device nvme,drive=disk,serial=lab \
	-netdev user,id=net -device virtio-net-pci,netdev=net,romfile=`

// armInit is the init script of the arm64 virtual machine. When it exits, the kernel panics and QEMU exits.
const armInit = `#!/usr/bin/busybox sh
set -e
export PATH=/usr/local/bin:/usr/sbin:/usr/bin HOME=/root
busybox mkdir -p /proc /sys /run /root /var/tmp /image/bin /image/www
busybox mount -t proc proc /proc
busybox --install -s /usr/bin
mount -t sysfs sysfs /sys; mount -t cgroup2 cgroup2 /sys/fs/cgroup; mount -t tmpfs tmpfs /run
grep -q ' /dev ' /proc/mounts || mount -t devtmpfs devtmpfs /dev
mkdir -p /dev/shm; mount -t tmpfs tmpfs /dev/shm
echo root:x:0:0::/root:/bin/sh >/etc/passwd; echo 127.0.0.1 localhost >/etc/hosts; : >/etc/resolv.conf
printf '[engine]\ncgroup_manager = "cgroupfs"\nevents_logger = "file"\n' >/etc/containers/containers.conf
modprobe -a virtio_net overlay
ip link set lo up; ip link set eth0 up; ip address add 10.0.2.15/24 dev eth0; ip route add default via 10.0.2.2
cd /root; trap 'tail -n 30 log' EXIT; set -x

# The emulated processor needs minutes to compile the module.
export FORGEYARD_DEPLOY_STAGE_TIMEOUT=10m FORGEYARD_DEPLOY_TIMEOUT=30s FORGEYARD_DEPLOY_TRANSACTION_TTL=4m
FORGEYARD_DEPLOY_ALLOW=admission.,hook. forgeyard standalone --host --postgres postgres://admin:PASSWORD@10.0.0.1/postgres >log 2>&1 &
cp /usr/bin/busybox /image/bin; ln -s busybox /image/bin/sh
tar -C /image -c . | podman import -q -c 'CMD ["sh", "-c", "busybox uname -m >/www/index.html; exec busybox httpd -f -p 80 -h /www"]' - localhost/shop
until forgeyard host list 2>/dev/null | grep present; do kill -0 $!; sleep 3; done
forgeyard version
forgeyard run exec -- sh -c 'echo "the job runs on $(uname -m)"'

forgeyard host label local web
echo '{name: shop/production, hosts: [web], listen: "127.0.0.1:8080", rollout: {watch: 2s}}' | forgeyard env set -
echo '{port: 80, health: {within: 5m}}' >service.yaml
forgeyard ship shop/production --image shop
echo "the service runs on $(wget -qO- http://127.0.0.1:8080)"
forgeyard env stop shop/production --yes --wait

forgeyard deploy apply /modules.tar
forgeyard run exec -- sudo true || true
`

// patientPolicy configures the example policy module with the longest allowed deadline, because it starts slowly under ARM emulation.
const patientPolicy = `(repository: "example", modules: [(name: "admission.policy", source: "policy.wasm", deadline: "5s")])`

func TestARM64BinaryRunsOnDebiansKernel(t *testing.T) {
	t.Parallel()
	l := newBareLab(t, operator)
	l.startPostgres()
	cache, err := os.UserCacheDir()
	require.NoError(t, err)
	base, files := filepath.Join(cache, "forgeyard", "debian-13-arm64"), filepath.Join(l.dir, "arm")
	run := func(cmd *exec.Cmd, env ...string) {
		cmd.Dir, cmd.Env = "../../..", append(os.Environ(), env...)
		out, err := cmd.CombinedOutput()
		l.must(string(out), err)
	}
	run(exec.Command("bash", "-euc", unpackARM, "-", base))
	run(exec.Command("go", "build", "-ldflags", "-s -w", "-o", files+"/usr/local/bin/forgeyard", "./cmd/forgeyard"), "GOARCH=arm64", "CGO_ENABLED=0")
	modules := t.TempDir()
	require.NoError(t, os.WriteFile(modules+"/modules.ron", []byte(patientPolicy), 0o644))
	run(exec.Command("go", "build", "-ldflags", "-s -w", "-buildmode", "c-shared", "-o", modules+"/policy.wasm", "./cmd/forgeyard/examples/modules/policy"),
		"GOOS=wasip1", "GOARCH=wasm")
	run(exec.Command(scenario.Binary(t), "deploy", "build", modules, "--out", files+"/modules.tar"))
	require.NoError(t, os.WriteFile(files+"/init", []byte(armInit), 0o755))

	console := l.must(l.script("hub", "bash", "-euc", bootARM, "-", base))
	t.Log(console)
	for _, want := range []string{"linux/arm64", "the job runs on aarch64", "may not use sudo", "the service runs on aarch64"} {
		require.Contains(t, console, want)
	}
}
