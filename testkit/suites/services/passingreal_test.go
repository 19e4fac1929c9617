//go:build e2e

// This file runs a site on one of three real hosts, and visits it through another. It also measures that path.

package services

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/programs"
)

// newSiteWithHome deploys shop.test on the last host alone, and waits for its certificate.
func newSiteWithHome(t testing.TB) (m named, entrance, home *fleet.Host) {
	m = newNamedWith(t, startAuthority(t))
	entrance, home = m.Hosts()[0], m.Hosts()[2]
	m.setDomains(production, "shop.test")
	m.run("env", "home", production, home.Name, "--yes")
	m.rollout("deploy", m.release("", "health: {http: /up, steady: 0s}\nvolumes: {uploads: uploads}"), "--wait")
	m.awaitReady("shop.test")
	return m, entrance, home
}

func TestSiteWithAHomeIsServedByEveryHostWithoutItsKey(t *testing.T) {
	m, entrance, home := newSiteWithHome(t)
	for _, h := range m.Hosts() {
		m.await(h.Name+" presents the certificate", func() bool { return m.serial(h, "shop.test") != "" })
		_, err := get(&http.Client{Transport: m.transport(h, true)}, m.url("shop.test", "/"))
		require.NoError(t, err)
	}
	require.FileExists(t, filepath.Join(home.Dir(), "environments", production, "domains.json"))
	require.NoFileExists(t, filepath.Join(entrance.Dir(), "environments", production, "domains.json"))
}

const passingHAProxy = `defaults
	mode tcp
	timeout connect 2s
	timeout client 1m
	timeout server 1m
listen pass
	bind %s:%d
	server home %s:%d
`

// BenchmarkPassedHTTPSBesideHAProxy compares a host that passes HTTPS on with HAProxy in TCP mode in its place. Of
// several rounds, it reports the one with the median ratio.
func BenchmarkPassedHTTPSBesideHAProxy(b *testing.B) {
	m, entrance, home := newSiteWithHome(b)
	dir, port := b.TempDir(), freePort(b)
	config := fmt.Appendf(nil, passingHAProxy, entrance.Address, port, home.Address, m.options.HTTPSPort)
	require.NoError(b, os.WriteFile(filepath.Join(dir, "haproxy.cfg"), config, 0o600))
	haproxy, err := fleet.StartProcess("haproxy", programs.Find(b, "haproxy"), []string{"-db", "-f", "haproxy.cfg"},
		nil, dir, filepath.Join(dir, "log"))
	require.NoError(b, err)
	defer func() { require.NoError(b, haproxy.Kill()) }()
	ours, theirs := m.url("shop.test", "/"), fmt.Sprintf("https://shop.test:%d/", port)
	for _, url := range []string{ours, theirs} {
		c := &http.Client{Transport: m.transport(entrance, true)}
		m.await(url+" answers", func() bool { _, err := get(c, url); return err == nil })
	}
	for _, unit := range []string{"req", "http1-req", "handshakes"} {
		passed, direct := m.transport(entrance, unit == "req"), m.transport(home, unit == "req")
		for _, t := range []*http.Transport{passed, direct} {
			t.DisableKeepAlives, t.MaxIdleConnsPerHost = unit == "handshakes", 32
		}
		const period = 300 * time.Millisecond // In a short round, all three meet the same speed of the machine.
		rounds := make([][3]float64, 25)
		for i := range rounds {
			rounds[i] = [3]float64{
				rateOver(b, period, passed, ours), rateOver(b, period, passed, theirs),
				rateOver(b, period, direct, ours),
			}
		}
		slices.SortFunc(rounds, func(x, y [3]float64) int { return int(1e6 * (x[0]/x[1] - y[0]/y[1])) })
		median := rounds[len(rounds)/2]
		b.ReportMetric(median[0], "passed-"+unit+"/s")
		b.ReportMetric(median[1], "haproxy-"+unit+"/s")
		b.ReportMetric(median[2], "direct-"+unit+"/s")
		b.ReportMetric(median[0]/median[1], unit+"-x-haproxy")
	}
}
