// This file installs the third-party programs from package neighbours in the test lab, and checks that they behave as that package describes.

//go:build hosts

package hosts

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/internal/neighbours"
)

const (
	bucketAddress = "10.0.0.1:9000"
	// applicationPackages lists the Debian packages in the test applications' container images.
	applicationPackages = neighbours.ShopPackages + " ruby-activerecord ruby-pg python3-django python3-dj-database-url python3-psycopg"
	shopArchive         = "/srv/share/node.tar"
)

func addressOf(host int) string { return fmt.Sprint("10.0.0.", host) }

// startBucket starts an S3 server beside the hosts, and returns its URL.
func (l *lab) startBucket() string {
	neighbours.StartBucket(l.t, l.listen(bucketAddress))
	return "http://" + bucketAddress
}

// listen opens a TCP port of the test's own process in the lab's network.
func (l *lab) listen(address string) (listener net.Listener) {
	require.NoError(l.t, l.inNetwork(func() (err error) {
		listener, err = net.Listen("tcp", address)
		return err
	}))
	return listener
}

// inNetwork calls a function on a thread whose new sockets belong to the lab's network.
func (l *lab) inNetwork(open func() error) error {
	pid, err := os.ReadFile(filepath.Join(l.dir, "run", "hub.pid"))
	if err != nil {
		return err
	}
	namespace, err := os.Open("/proc/" + strings.TrimSpace(string(pid)) + "/ns/net")
	if err != nil {
		return err
	}
	defer namespace.Close()
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // The thread is never unlocked, so no other goroutine runs in the lab's network.
		err := unix.Setns(int(namespace.Fd()), unix.CLONE_NEWNET)
		if err == nil {
			err = open()
		}
		done <- err
	}()
	return <-done
}

// pack runs a script in a chroot of the Debian root file system in `folder`. It saves the script's output as a file in the lab's shared folder.
func (l *lab) pack(folder, script, file string) {
	l.must(l.script("hub", "bash", "-euc", `chroot "$0" bash -euc "$1" >"$LAB/share/$2"`, folder, script, filepath.Base(file)))
}

// balance starts or reconfigures the load balancer. It runs on a machine outside the fleet, with the settings that the manual gives.
func (l *lab) balance(hosts ...int) {
	l.startBalancer(neighbours.Balancer{CheckPath: model.ReadyPath, ProxyProtocol: true}, hosts...)
}

func (l *lab) startBalancer(b neighbours.Balancer, hosts ...int) {
	b.Address, b.Ports = addressOf(outside), []int{80, 443}
	for _, host := range hosts {
		b.Hosts = append(b.Hosts, addressOf(host))
	}
	l.root(outside, b.Script())
}

// pointDomainsAtBalancer changes the DNS records that the visitors and the certificate authority see.
func (l *lab) pointDomainsAtBalancer() {
	l.root(outside, "sed -i 's/ shop.example.org//' /etc/hosts; echo "+addressOf(outside)+" shop.example.org blog.example.org >>/etc/hosts")
}

// This test checks the test environment without running Forgeyard, so a failure is not a bug in the product.
func TestNeighbours(t *testing.T) {
	const server = 11
	l := newLab(t, patroniPackages)
	l.boot(server, outside)
	l.root(outside, quietApt+"apt-get install haproxy")
	l.pack(debian(t, applicationPackages), neighbours.PackShop(), shopArchive)

	t.Log("the bucket is far away")
	seconds, err := strconv.ParseFloat(l.run("curl -sSf -w '%{time_total}' "+l.startBucket()+"/minio/health/live"), 64)
	require.NoError(t, err)
	require.GreaterOrEqual(t, seconds, neighbours.BucketDelay.Seconds())

	t.Log("the application migrates, starts slowly, and has a worker")
	const podmanRun = "podman run -e NODE_TLS_REJECT_UNAUTHORIZED=0 -e 'DATABASE_URL=postgres://admin:PASSWORD@10.0.0.1/shop?ssl=true' "
	l.run("psql postgres://admin:PASSWORD@db.example.org/postgres -c 'CREATE DATABASE shop'")
	l.root(server, neighbours.Podman+neighbours.BuildShop(shopArchive, "first")+podmanRun+"--rm localhost/shop:ci node /app/shop.js migrate")
	began := time.Now()
	l.root(server, podmanRun+"-d --name web --network host -e PORT=8080 localhost/shop:ci node /app/shop.js web\n"+
		podmanRun+"-d localhost/shop:ci node /app/shop.js worker")
	l.await("curl -sSf 10.0.0.11:8080/up | grep -x first")
	require.Greater(t, time.Since(began), neighbours.ShopStartTime)
	require.Equal(t, "stored\n7\n", l.run("curl -sSf 10.0.0.11:8080/cgi-bin/order?7 10.0.0.11:8080/cgi-bin/orders"))
	l.await("psql postgres://admin:PASSWORD@db.example.org/shop -Atc 'SELECT id FROM orders WHERE confirmed' | grep -x 7")

	t.Log("each container is a scope of systemd, on the default storage")
	require.Equal(t, "active\noverlay\n",
		l.root(server, "systemctl is-active libpod-$(podman inspect -f '{{.Id}}' web).scope; podman info -f '{{.Store.GraphDriverName}}'"))

	t.Log("the balancer passes visitors on")
	const serve = "echo up >/srv/up; systemd-run busybox httpd -f -p 80 -h /srv; systemd-run busybox httpd -f -p 81 -h /srv"
	l.root(server, serve)
	l.await("curl -sSf 10.0.0.11/up 10.0.0.11:81/up")
	l.startBalancer(neighbours.Balancer{}, server)
	l.await("curl -sSf 10.0.0.21/up")

	t.Log("the firewall denies what no rule allows, also after a power cut")
	l.root(server, neighbours.Firewall("ufw allow 80/tcp"))
	l.powerOff(server)
	l.boot(server)
	l.root(server, serve+"; curl -sSf --retry 30 --retry-delay 1 --retry-connrefused localhost:81/up")
	l.await("curl -sSf 10.0.0.21/up")
	l.refuses("curl -sSf -m 3 10.0.0.11:81/up", "timed out")
	l.root(server, "! timeout 60 "+podmanRun+"--rm localhost/shop:ci timeout 3 wget -qO- 10.0.0.21/up")
	l.root(server, "ufw route allow in on podman0; "+podmanRun+"--rm localhost/shop:ci timeout 30 wget -qO- 10.0.0.21/up")
}
