// This file tests what the visitors of a three-machine fleet notice when machines reboot, the application breaks on one host, or the firewall is reloaded.

//go:build hosts

package hosts

import (
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/internal/neighbours"
)

// removalTime is the deadline for the load balancer to stop sending visitors to a host whose application is broken.
const removalTime = 30 * time.Second

var allStreams = []stream{shopPages, shopReader, shopOrders, blogPages}

// twoSites is a test fixture with two websites: a shop that has a database, and a blog that has none.
// They run on three machines behind a load balancer.
type twoSites struct {
	*threeMachines
	traffic *traffic
}

// This test does not run in parallel, because it reports timings.
func TestVisitorsNoticeNoRebootAndNoBrokenCopy(t *testing.T) {
	s := &twoSites{threeMachines: newThreeMachines(newBareLab(t, 11, patroniPackages))}
	s.install()
	s.traffic = s.startTraffic()
	s.requireVisitorsAddress()
	s.rebootFleet()
	s.rebootStandby()
	s.breakOneCopy("a copy crashes in a loop", s.crash)
	s.breakOneCopy("a copy freezes", s.freeze)
	s.loseBlog()
	s.reloadFirewalls()

	var stored []string
	for _, r := range s.traffic.requests(time.Time{}, shopOrders) {
		if r.err == nil {
			stored = append(stored, strconv.Itoa(r.id))
		}
	}
	require.Subset(t, strings.Fields(s.query("SELECT id FROM orders")), stored)
}

// install sets up a fleet of three machines with Patroni. It deploys the blog last, so that the blog's
// certificate is issued through the load balancer.
func (s *twoSites) install() {
	s.installServer()
	s.grow()
	s.handOver()
	s.balance(allMachines...)
	s.pointDomainsAtBalancer()
	s.run(`echo '{name: blog/production, hosts: [env=production], domains: [blog.example.org], rollout: {watch: 0s}}' | forgeyard env set -
echo '{image: shop.tar, run: [node, /app/shop.js, web], health: {http: /up}}' >blog.yaml
forgeyard ship blog/production --service blog.yaml`)
	s.awaitAllCopies()
}

// awaitAllCopies waits until every host serves both sites, and the balancer uses every host.
func (s *twoSites) awaitAllCopies() {
	s.t.Helper()
	client := s.browser(false)
	for _, site := range []string{"shop", "blog"} {
		require.EventuallyWithT(s.t, func(t *assert.CollectT) {
			hosts := map[string]bool{}
			for range 8 * len(allMachines) {
				name, err := fetch(client, "https://"+site+".example.org/host", http.Header{})
				require.NoError(t, err)
				hosts[name] = true
			}
			require.Len(t, hosts, len(allMachines))
		}, 4*time.Minute, time.Second)
	}
}

func (s *twoSites) requireVisitorsAddress() {
	const forged = "203.0.113.9"
	seen, err := fetch(s.browser(false), "https://shop.example.org/visitor", http.Header{"X-Forwarded-For": {forged}})
	require.NoError(s.t, err)
	assert.Equal(s.t, visitorAddress+"\n", seen)
	s.await("forgeyard env logs shop/production --requests --grep /visitor | grep -F ' " + visitorAddress + " '")

	// The application must ignore a PROXY header that the visitor has forged, whether it follows the balancer's header or bypasses the balancer.
	// The forger is on a host, because the test's shell is on the balancer's machine, whose headers are trusted.
	for _, target := range []int{outside, 11} {
		out := s.root(12, fmt.Sprintf("%s/visitor --haproxy-clientip %s --resolve shop.example.org:443:%s || :",
			visit, forged, addressOf(target)))
		assert.Contains(s.t, out, "curl: (35)", "the header must break the TLS handshake")
		assert.NotContains(s.t, out, forged)
	}
}

// withFirmware calls the function "during". Until that returns, it starts any machine that shuts down,
// as real hardware does in a reboot. It returns how many times it started one.
func (s *twoSites) withFirmware(during func()) (boots int) {
	done := make(chan struct{})
	var firmware sync.WaitGroup
	defer firmware.Wait() // Wait for the goroutine, because it may still increment the named result `boots`.
	defer close(done)
	firmware.Go(func() {
		for ticks := time.Tick(time.Second); ; {
			select {
			case <-done:
				return
			case <-ticks:
			}
			out, err := s.script("firmware")
			assert.NoError(s.t, err, out)
			boots += strings.Count(out, "booted")
		}
	})
	during()
	return
}

func (s *twoSites) rebootFleet() {
	began, oldPrimary := time.Now(), s.primary()
	boots := s.withFirmware(func() { s.run(s.commands("Patch the machines")) })
	require.Equal(s.t, len(allMachines), boots)
	require.NotEqual(s.t, oldPrimary, s.primary())
	s.traffic.continueUntil(time.Now())
	s.traffic.report("fleet reboot", began)

	assert.Empty(s.t, s.traffic.failures(began, shopPages, shopReader, blogPages))
	promoted := s.promotedAt()
	for _, r := range s.traffic.failures(began, shopOrders) {
		assert.WithinRange(s.t, r.began, promoted.Add(-30*time.Second), promoted.Add(5*time.Second), "%s is outside the switchover", r)
	}
	for _, host := range allMachines {
		s.requireProxyStartedFirst(host)
	}
}

// rebootStandby reboots the machine of a PostgreSQL standby, and checks that the database stays reachable during
// the shutdown. The shop's worker on that machine must be able to store an order 20 s after it is told to stop.
func (s *twoSites) rebootStandby() {
	s.awaitAllCopies()
	host := allMachines[(slices.Index(allMachines, s.primary())+1)%len(allMachines)]
	s.root(host, "touch "+dataFolder("shop")+"/job")
	began := time.Now()
	s.root(host, "systemctl reboot")
	require.Eventually(s.t, func() bool { return strings.Contains(s.must(s.script("firmware")), "booted") }, 5*time.Minute, time.Second)
	s.t.Logf("figure: the shutdown took %.0f s", time.Since(began).Seconds())
	assert.Equal(s.t, "1", s.query(fmt.Sprint("SELECT count(*) FROM orders WHERE id = ", neighbours.JobOrder)))
	s.awaitAllCopies()
	s.awaitStandbys()
	s.root(host, "rm "+dataFolder("shop")+"/job")
	s.traffic.continueUntil(time.Now())
	s.traffic.report("systemctl reboot", began)
	assert.Empty(s.t, s.traffic.failures(began, allStreams...))
}

func dataFolder(site string) string {
	return "/var/lib/forgeyard-host/environments/" + site + "/production/data"
}

// signalWeb sends a signal to the web process of a site.
func (s *twoSites) signalWeb(site string, host int, signal string) {
	s.root(host, fmt.Sprintf(`for pid in $(pgrep -fx 'node /app/shop.js web'); do
  if grep -qzx FORGEYARD_ENVIRONMENT=%s/production /proc/$pid/environ; then kill -%s $pid; fi
done`, site, signal))
}

// crash kills a site's web process on the given host. Every later start of the process crashes too, until repair is called.
func (s *twoSites) crash(site string, host int) {
	s.root(host, "echo crash >"+dataFolder(site)+"/fault")
	s.signalWeb(site, host, "KILL")
}

func (s *twoSites) freeze(site string, host int) {
	s.root(host, "echo freeze >"+dataFolder(site)+"/fault")
	s.signalWeb(site, host, "STOP")
}

func (s *twoSites) repair(site string, host int) {
	s.root(host, "rm "+dataFolder(site)+"/fault")
	s.signalWeb(site, host, "CONT")
}

// breakOneCopy breaks the application on the host to which the test's client has an open connection.
// It picks that host because the balancer does not move open connections.
func (s *twoSites) breakOneCopy(event string, fault func(site string, host int)) {
	host := s.traffic.readersHost()
	s.root(outside, ": >/srv/hook")
	began := time.Now()
	fault("shop", host)
	s.outside.awaitFor(3*time.Minute, "sed 's/\u2060//g; s|https://[^ ]*||g' /srv/hook | xargs -d '\\n' | grep -F shop/production | grep -F "+machineNames[host])
	s.t.Logf("figure: %s: the chat named it after %.0f s", event, time.Since(began).Seconds())
	s.run("forgeyard env status shop/production || true")
	s.traffic.continueUntil(began.Add(removalTime + 15*time.Second))
	s.repair("shop", host)
	s.awaitAllCopies()
	s.traffic.report(event, began)

	assert.NotEmpty(s.t, s.traffic.failures(began, shopReader), "the fault has not happened")
	assert.Empty(s.t, s.traffic.failures(began.Add(removalTime), allStreams...))
	assert.Empty(s.t, s.traffic.failures(began, blogPages))
}

// loseBlog takes the blog down, first by stopping it and then by crashing it. Each outage lasts longer than the load balancer needs to remove a host.
func (s *twoSites) loseBlog() {
	began := time.Now()
	s.run("forgeyard env stop blog/production --yes --wait")
	s.traffic.continueUntil(time.Now().Add(removalTime))
	s.run("forgeyard env deploy blog/production --wait")
	s.awaitAllCopies()

	broken := time.Now()
	for _, host := range allMachines {
		s.crash("blog", host)
	}
	s.traffic.continueUntil(time.Now().Add(removalTime))
	assert.NotEmpty(s.t, s.traffic.failures(broken.Add(removalTime), blogPages), "the fault has not lasted")
	for _, host := range allMachines {
		s.repair("blog", host)
	}
	s.awaitAllCopies()
	s.traffic.report("the blog is stopped, and then broken on all hosts", began)
	assert.Empty(s.t, s.traffic.failures(began, shopPages, shopReader, shopOrders))
}

// reloadFirewalls removes Podman's rules, as a reload of Debian's nftables does.
func (s *twoSites) reloadFirewalls() {
	began := time.Now()
	for _, host := range allMachines {
		s.root(host, "nft list ruleset | grep -qi netavark; ufw --force disable; nft flush ruleset; ufw --force enable")
	}
	s.traffic.continueUntil(began.Add(time.Minute + 10*time.Second))
	s.traffic.report("the firewall is reloaded on all machines", began)
	assert.Empty(s.t, s.traffic.failures(began.Add(time.Minute), allStreams...))
	s.awaitAllCopies()
}
