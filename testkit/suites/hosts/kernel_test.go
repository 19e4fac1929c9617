// This file tests containers under AppArmor. The test machine's kernel may lack AppArmor, so the tests boot Debian 13's kernel in QEMU.

//go:build hosts

package hosts

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

const (
	// emulated is the number of the test's virtual machine, which runs the agents and the keeper. The
	// daemon and its database run outside that machine.
	emulated       = 40
	kernelPackages = "udev kmod linux-image-cloud-amd64 tiny-initramfs apparmor"
)

// packPostgres is a script for a Debian system with PostgreSQL. It outputs the files of a container image that has the server and a setuid program.
const packPostgres = `tree=$(mktemp -d -p /tmp); trap 'rm -r $tree' EXIT; chmod 755 $tree; cd $tree; pg=/usr/lib/postgresql/17
programs="$pg/bin/postgres $pg/bin/initdb $pg/bin/psql $pg/lib/plpgsql.so $pg/lib/dict_snowball.so /bin/busybox"
cp --parents -L $programs $(ldd $programs /usr/bin/id | grep -o '\s/[^ ]*' | sort -u) /usr/share/zoneinfo/UTC .
cp --parents -rL /usr/share/postgresql/17 .; rm -rf usr/share/postgresql/17/{man,extension/[a-oq-z]*}
for name in $(busybox --list | grep -vx busybox); do ln -s busybox bin/$name; done
install -m 4755 /usr/bin/id bin/setuid-id; install -d -m 1777 tmp; install -d -m 700 -o 999 -g 999 db db/data; install -d etc
ln -s $pg/bin/postgres $pg/bin/initdb $pg/bin/psql bin
printf 'root:x:0:0::/:/bin/sh\npostgres:x:999:999::/:/bin/sh\n' >etc/passwd
cat >entry <<'E'
[ -e /db/data/PG_VERSION ] || initdb --no-sync --auth trust --locale C /db/data
exec postgres -D /db/data -h 0.0.0.0 -k /db
E
tar -c .`

// pushPostgres defines a job that pushes a PostgreSQL image, and then runs it with Podman's rootless networking
// (pasta). The job starts that container itself, without restrictions, so the setuid program in the image works.
const pushPostgres = `jobs:
  build:
    run: |
      podman import -q -c 'ENV PATH=/bin' -c 'USER 999:999' -c 'VOLUME /db/data' -c 'STOPSIGNAL SIGINT' -c 'CMD ["sh", "/entry"]' \
        /srv/share/tree.tar "$FORGEYARD_IMAGE"
      podman push -q --compression-level 1 "$FORGEYARD_IMAGE"
      podman run --rm "$FORGEYARD_IMAGE" sh -c 'echo "setuid gives $(setuid-id -u)"; ip -o address' || echo "podman run has failed"
    outputs: [{name: image, image: true}]`

// postgresService is a service.yaml that runs PostgreSQL. Its task "lock" opens two database sessions
// that compete for a lock. Each session waits until it sees the other holding or requesting a lock.
const postgresService = `image: image
protocol: tcp
port: 5432
volumes: {db: /db}
limits: {memory: 256MiB}
health: {within: 8m, timeout: 1m}
drain: 40s
tasks:
  checkpoint: {run: "psql -h /db -c CHECKPOINT", timeout: 2m}
  lock:
    timeout: 2m
    run: |
      await() { echo "DO 'BEGIN WHILE NOT EXISTS (SELECT FROM pg_locks WHERE $1) LOOP PERFORM pg_sleep(0.2); END LOOP; END'"; }
      psql -h /db -c 'SELECT pg_advisory_lock(7)' -c "$(await 'NOT granted')" -c 'SELECT pg_sleep(3)' &
      psql -h /db -c "$(await 'objid = 7')" -c 'SELECT pg_advisory_lock(7)'
      wait $!`

// signalsInJob defines a job that tests sending a signal to a process, both in the job's container and in its service container.
const signalsInJob = `jobs:
  boxed:
    image: localhost/box
    attempt_limit: 1
    services:
      web:
        image: localhost/box
        port: 8000
        argv: [sh, -ec, 'sleep 600 & kill $!; setuid-id -u >/tmp/id; exec httpd -f -p 8000 -h /tmp']
    run: |
      sleep 600 & kill $!
      echo "the service's setuid program runs as $(wget -qO- $WEB_HOST:$WEB_PORT/id)"
      grep NoNewPrivs /proc/self/status`

func TestDebianKernelRunsContainersUnderAppArmor(t *testing.T) {
	l := newLab(t)
	l.boot(11)
	l.pack(debian(t, serverPackages), packPostgres, "tree.tar")
	l.bootKernel(debian(t, podmanPackages, kernelPackages))
	l.inKernel("grep -x 'pasta (enforce)' /sys/kernel/security/apparmor/profiles")
	l.run(`forgeyard init --host 10.0.0.11 --agent 10.0.0.40 --deploy-host 10.0.0.40 --cas file:///mnt/shared/forgeyard \
    --postgres postgres://admin:PASSWORD@db.example.org/postgres
forgeyard fleet apply`)

	t.Log("a pushed image goes live")
	built := l.run(`cat >push.yaml <<'E'
` + pushPostgres + `
E
cat >service.yaml <<'E'
` + postgresService + `
E
printf 'name: db/production\nhosts: [db]\nlisten: 10.0.0.40:5432\nrollout: {watch: 0s}\n' >production.yaml
forgeyard run submit push.yaml --follow
forgeyard run artifacts $(forgeyard run list -o name) build image --out release; cp service.yaml release
forgeyard release create db 1 --file release; forgeyard host label 10.0.0.40 db; forgeyard env set production.yaml`)
	l.run("forgeyard env deploy db/production 1 --wait")

	const exec = "forgeyard env exec db/production -- "
	for _, check := range []struct {
		name string
		do   func(*lab)
	}{
		{"a job runs podman run", func(l *lab) {
			require.Regexp(l.t, `(?s)setuid gives 0\n.*10.0.0.40/24`, built)
			l.inKernel("! ls -d /tmp/fy-*-run-* 2>/dev/null")
		}},
		{"PostgreSQL finishes a checkpoint", func(l *lab) { l.run("forgeyard env tasks db/production --run checkpoint --wait") }},
		{"PostgreSQL finishes a lock wait", func(l *lab) { l.run("forgeyard env tasks db/production --run lock --wait") }},
		{"a setuid program gains nothing", func(l *lab) {
			require.Regexp(l.t, `^999\ncontainers-default\S* \(`, l.run(exec+"sh -c 'setuid-id -u; cat /proc/self/attr/current'"))
		}},
		{"cgroups v2 count a kill", func(l *lab) {
			const fillMemory = "sh -c 'dd if=/dev/zero of=/dev/null bs=300M count=1; true'"
			require.Contains(l.t, l.run(exec+fillMemory+"; forgeyard env logs db/production"), "for lack of memory")
		}},
		{"PostgreSQL stops cleanly", func(l *lab) {
			l.run("forgeyard env stop db/production --yes --wait")
			l.await("forgeyard env logs db/production | grep 'database system is shut down'")
			require.NotContains(l.t, l.run("forgeyard env logs db/production; forgeyard env status db/production"), "was killed, because")
		}},
		{"the containers of root's agent can signal", (*lab).signalsUnderRootAgent},
		{"AppArmor denies nothing", func(l *lab) { require.Empty(l.t, l.inKernel(`dmesg | grep 'apparmor="DENIED"' | tail -n 20`)) }},
	} {
		t.Run(check.name, func(t *testing.T) { check.do(l.in(t)) })
	}
}

// bootKernel boots the virtual machine from the Debian root file system in the folder base. AppArmor's
// compiled profiles are cached in that folder, because compiling them takes most of the first boot.
func (l *lab) bootKernel(base string) {
	l.must(l.script("emulate", fmt.Sprint(emulated), base))
	// An ssh login to the emulated machine takes seconds, so share one connection among all commands.
	l.run(`printf 'Host 10.0.0.40\nControlMaster auto\nControlPath ~/.ssh/emulated\nControlPersist yes\n' >.ssh/config`)
	const ready = "ssh -o ConnectTimeout=20 10.0.0.40 'systemctl is-system-running --wait; systemctl -q is-active apparmor'"
	for began := time.Now(); ; <-time.After(5 * time.Second) {
		out, err := l.script("on", fmt.Sprint(operator), "runuser", "-u", "installer", "--", "sh", "-c", ready)
		if err == nil {
			l.t.Logf("booted in %.0f s", time.Since(began).Seconds())
			break
		}
		// The error is ignored, because QEMU may not have started.
		console, _ := os.ReadFile(filepath.Join(l.dir, "run", fmt.Sprint(emulated, ".console")))
		qemu, _ := os.ReadFile(filepath.Join(l.dir, "run", fmt.Sprint(emulated, ".log")))
		require.True(l.t, len(qemu) == 0 && time.Since(began) < 10*time.Minute, "%s\n%s\n%s", console, qemu, out)
	}
	l.root(operator, "runuser -u installer -- ssh 10.0.0.40 sudo tar -C /var/cache -c apparmor >/srv/share/profiles.tar")
	l.must(l.script("hub", "tar", "-C", filepath.Join(base, "var/cache"), "-xf", filepath.Join(l.dir, "share", "profiles.tar")))
}

// inKernel runs a script as root of the virtual machine.
func (l *lab) inKernel(script string) string {
	l.t.Helper()
	return l.run("ssh 10.0.0.40 sudo bash -eu <<'END'\n" + strings.TrimSpace(script) + "\nEND")
}

// signalsUnderRootAgent tests signals in a container job whose agent runs as root. It starts that
// agent manually, because Podman applies an AppArmor profile only when it runs as root.
func (l *lab) signalsUnderRootAgent() {
	l.run("forgeyard pki issue agent as-root --dir fleet/pki --out as-root; scp -qr as-root 10.0.0.40:")
	l.inKernel(`podman tag $(podman images --quiet | head -1) localhost/box
systemd-run --working-directory ~installer/as-root /opt/forgeyard/current agent --endpoints 10.0.0.11:7444 \
    --cert agent.crt --key agent.key --ca ca.crt --dir /var/lib/as-root --container-runtime podman`)
	out := l.run("cat >boxed.yaml <<'E'\n" + signalsInJob + "\nE\ntimeout 300 forgeyard run submit boxed.yaml --follow")
	require.Contains(l.t, out, "setuid program runs as 999")
	require.Regexp(l.t, `NoNewPrivs:\s+1`, out)
}
