//go:build e2e

// This file tests domains on three real hosts, with certificates that Pebble validates.

package services

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/net/websocket"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/rollouts"
	"github.com/forgeyard/forgeyard/testkit/programs"
)

// named is a test fixture that serves the environment shop/production under domain names, without a `listen` setting.
type named struct {
	*team
	*authority
	trust *tls.Config
}

func newNamed(t testing.TB, domains ...string) named {
	a := startAuthority(t)
	m := newNamedWith(t, a)
	m.setDomains(production, domains...)
	m.rollout("deploy", m.release("", "health: {http: /up, steady: 0s}"), "--wait")
	return m
}

// newNamedWith starts a fleet that gets its domain certificates from the test CA a. It deploys nothing.
func newNamedWith(t testing.TB, a *authority) named {
	m := named{newTeam(t, a.options, ""), a, &tls.Config{RootCAs: x509.NewCertPool()}}
	m.trust.RootCAs.AddCert(a.root)
	return m
}

func (m named) setDomains(environment string, domains ...string) {
	m.run("env", "set", m.write("named.yaml", fmt.Sprintf("name: %s\nhosts: %s\nrollout: {watch: 0s}\ndomains: [%s]\n", environment, rollouts.Label, strings.Join(domains, ", "))))
}

func (m named) domain(name string) model.Domain {
	var list model.DomainList
	for _, n := range m.Nodes() {
		if n.State() == "running" && !m.IsCut(n.Name) && n.Call(m.t.Context(), http.MethodGet, "/v1/domains", nil, &list) == nil {
			break
		}
	}
	for _, d := range list.Domains {
		if d.Name == name {
			return d
		}
	}
	return model.Domain{}
}

func (m named) awaitReady(names ...string) {
	m.t.Helper()
	for _, name := range names {
		for begun := time.Now(); m.domain(name).State != model.DomainReady; <-time.After(100 * time.Millisecond) {
			require.Less(m.t, time.Since(begun), patience, "%+v", m.domain(name))
		}
	}
}

func (m named) url(name, path string) string {
	return fmt.Sprintf("https://%s:%d%s", name, m.options.HTTPSPort, path)
}

// transport returns an HTTP transport that connects to the host h, whatever the URL's host name is.
func (m named) transport(h *fleet.Host, http2 bool) *http.Transport {
	t := &http.Transport{TLSClientConfig: m.trust.Clone(), ForceAttemptHTTP2: http2, DialContext: func(ctx context.Context, _, address string) (net.Conn, error) {
		_, port, _ := net.SplitHostPort(address)
		return new(net.Dialer).DialContext(ctx, "tcp", net.JoinHostPort(h.Address.String(), port))
	}}
	m.t.Cleanup(t.CloseIdleConnections)
	return t
}

func (m named) handshake(h *fleet.Host, name string) (*tls.Conn, error) {
	config := m.trust.Clone()
	config.ServerName = name
	return tls.Dial("tcp", fmt.Sprintf("%s:%d", h.Address, m.options.HTTPSPort), config)
}

// serial returns the serial number of the certificate that a host presents for a name, or "" if it presents no valid one.
func (m named) serial(h *fleet.Host, name string) string {
	conn, err := m.handshake(h, name)
	if err != nil {
		return ""
	}
	defer conn.Close()
	return conn.ConnectionState().PeerCertificates[0].SerialNumber.Text(16)
}

// post keeps sending requests over both reused and new connections, until stop is called. It uses POST, so that a client retry cannot hide a failure.
func (m named) post(name string) (stop func()) {
	var posting sync.WaitGroup
	ctx, cancel := context.WithCancel(m.t.Context())
	failures := make(chan error, 3*len(m.Hosts()))
	for _, h := range m.Hosts() {
		for kind, path := range []string{"/", "/slow", "/"} {
			t := m.transport(h, kind == 1)
			t.DisableKeepAlives = kind == 2
			posting.Go(func() {
				for c := (&http.Client{Transport: t, Timeout: patience}); ctx.Err() == nil; <-time.After(30 * time.Millisecond) {
					res, err := c.Post(m.url(name, path), "text/plain", strings.NewReader("order"))
					if err == nil {
						if err = res.Write(new(strings.Builder)); res.StatusCode != http.StatusOK {
							err = errors.New(res.Status)
						}
					}
					if err != nil {
						failures <- err
						return
					}
				}
			})
		}
	}
	m.t.Cleanup(posting.Wait)
	return func() {
		cancel()
		posting.Wait()
		close(failures)
		require.NoError(m.t, <-failures)
	}
}

func (m named) output(env []string, program string, args ...string) string {
	ctx, cancel := context.WithTimeout(m.t.Context(), patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, programs.Find(m.t, program), args...)
	cmd.Env = append([]string{"PATH=" + os.Getenv("PATH")}, env...)
	out, err := cmd.CombinedOutput()
	require.NoError(m.t, err, "%s", out)
	return string(out)
}

func (m named) deploySite(version string) {
	dir := filepath.Join(m.t.TempDir(), "site")
	require.NoError(m.t, os.MkdirAll(filepath.Join(dir, "public", "assets"), 0o755))
	for name, text := range map[string]string{
		"service.yaml": "static: {/: public, /assets/: public/assets}\nhealth: {steady: 0s}", "public/index.html": "blog " + version,
		"public/" + version + ".html": "page", "public/assets/" + version + "-3f9a1c0e.js": "script " + version,
	} {
		require.NoError(m.t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644))
	}
	m.run("release", "create", "blog", version, "--file", dir)
	m.run("env", "deploy", "blog/production", version, "--wait")
}

// proxies returns the /proc status files of a keeper's proxies.
func proxies(h *fleet.Host) (statuses []string) {
	all, _ := filepath.Glob("/proc/[0-9]*")
	for _, dir := range all {
		command, _ := os.ReadFile(dir + "/cmdline")
		status, _ := os.ReadFile(dir + "/status")
		if strings.HasSuffix(string(command), "host\x00proxy\x00") && strings.Contains(string(status), fmt.Sprintf("PPid:\t%d\n", h.Keeper.PID())) {
			statuses = append(statuses, string(status))
		}
	}
	return statuses
}

func TestThreeHostsServeDomainsWithAutomaticHTTPS(t *testing.T) {
	m := newNamed(t, "shop.test")
	m.setDomains("blog/production", "blog.test")
	m.deploySite("1")
	m.deploySite("2")
	m.awaitReady("shop.test", "blog.test")
	m.with(func() { require.Equal(t, map[string]int{"shop.test": 1, "blog.test": 1}, m.orders) })
	code, out := m.try("env", "set", m.write("clash.yaml", fmt.Sprintf("name: a/b\nhosts: %s\nlisten: %d", rollouts.Label, m.options.HTTPSPort)))
	require.NotZero(t, code)
	require.Contains(t, out, "FY-DOMAIN-001")
	require.Regexp(t, `shop.test +ready +auto +\d{4}-`, m.run("env", "status", production))

	root, first := writeCertificate(t, m.root), m.Hosts()[0]
	for _, h := range m.Hosts() {
		require.Equal(t, m.domain("shop.test").Certificate.Serial, m.serial(h, "shop.test"))
		curl := func(url string) string {
			return m.output(nil, "curl", "-sSL", "--cacert", root, "--connect-to", fmt.Sprintf("::%s:", h.Address), "-w", " %{http_code} %{http_version} %{num_redirects}", url)
		}
		require.Equal(t, "1.0.1 200 2 1", curl(fmt.Sprintf("http://shop.test:%d/?a=b", m.options.HTTPPort)))
		require.Equal(t, "blog 2 200 2 0", curl(m.url("blog.test", "/")))
		require.Equal(t, "script 1 200 2 0", curl(m.url("blog.test", "/assets/1-3f9a1c0e.js")))
		require.Contains(t, curl(m.url("blog.test", "/1.html")), " 404 ")
		require.Len(t, proxies(h), 1)
		require.NotContains(t, proxies(h)[0], "Uid:\t0\t")
	}
	_, err := m.handshake(first, "unknown.test")
	require.ErrorContains(t, err, "unrecognized name")
	home := t.TempDir()
	require.NoError(t, os.MkdirAll(home+"/.pki/nssdb", 0o700))
	m.output(nil, "certutil", "-d", "sql:"+home+"/.pki/nssdb", "-A", "-t", "C,,", "-n", "pebble", "-i", root)
	browse := func(url string) string {
		return m.output([]string{"HOME=" + home}, "chromium", "--headless", "--no-sandbox", "--disable-gpu", "--no-proxy-server", "--disable-background-networking",
			fmt.Sprintf("--host-resolver-rules=MAP *.test %s, MAP * ~NOTFOUND", first.Address), "--dump-dom", url)
	}
	require.Contains(t, browse(m.url("blog.test", "/")), "<body>blog 2</body>")
	m.visitPrivateSite(browse)

	t.Log("a renewal and a hand-over of every keeper, under requests and a WebSocket")
	m.with(func() { m.renewNow = true })
	m.setDomains(production, "shop.test", "www.shop.test")
	m.awaitReady("www.shop.test")
	old, stop := m.serial(first, "www.shop.test"), m.post("www.shop.test")
	conn, err := m.handshake(first, "shop.test")
	require.NoError(t, err)
	config, err := websocket.NewConfig("wss://shop.test/socket", "https://shop.test")
	require.NoError(t, err)
	socket, err := websocket.NewClient(config, conn)
	require.NoError(t, err)
	for _, h := range m.Hosts() {
		require.NoError(t, syscall.Kill(h.Keeper.PID(), syscall.SIGUSR2))
		m.await("the hand-over", func() bool {
			log, _ := os.ReadFile(h.Keeper.LogFile())
			return strings.Contains(string(log), "took over from the last binary")
		})
	}
	var version string
	require.NoError(t, errors.Join(websocket.Message.Send(socket, "hello"), websocket.Message.Receive(socket, &version)))
	require.Len(t, proxies(first), 2, "the old proxy has the WebSocket")
	require.NoError(t, socket.Close())
	for _, h := range m.Hosts() {
		m.await("the renewal", func() bool { now := m.serial(h, "www.shop.test"); return now != old && now != "" })
	}
	require.Equal(t, 3, strings.Count(m.run("env", "logs", production), "began at"), "no service has restarted")
	m.rollout("deploy", m.release("", "health: {http: /up, steady: 0s}"), "--wait") // this rollout stops the processes that the new keeper adopted
	m.await("the old proxy ends", func() bool { return len(proxies(first)) == 1 })
	stop()
	m.with(func() { require.Equal(t, 5, m.issued) })
	m.await("the metrics count requests", func() bool {
		all := ""
		for _, n := range m.Nodes() {
			text, _ := get(&http.Client{Transport: &http.Transport{DisableKeepAlives: true}}, n.Endpoint()+"/metrics")
			all += text
		}
		return strings.Contains(all, `forgeyard_service_requests_total{environment="shop/production"}`) && strings.Contains(all, `_expiry_timestamp_seconds{domain="shop.test"}`)
	})

	t.Log("a reboot without the fleet")
	require.NoError(t, errors.Join(first.Kill(), first.Keeper.Start()))
	m.await("HTTPS after a reboot", func() bool {
		got, _ := get(&http.Client{Transport: m.transport(first, true)}, m.url("shop.test", "/"))
		return got == "1.0.2"
	})
	_, err = get(&http.Client{Transport: m.transport(first, true)}, m.url("draft.test", "/"))
	require.ErrorContains(t, err, "401", "the access rule has outlasted the hand-over and the reboot")
}

func TestCertificateIsIssuedOnceDespiteFailoverAtAnyACMEStep(t *testing.T) {
	domains, begun, ctx := []string{unreachable, limited}, time.Now(), t.Context()
	m := newNamed(t, domains...)
	m.await("both names fail", func() bool {
		return m.domain(unreachable).State == model.DomainFailing && m.domain(limited).State == model.DomainFailing
	})
	require.Regexp(t, `(?s)rateLimited:\s+too\s+many\s+certificates.*unreachable.test: .*connection: `, m.run("domain", "list"))
	require.Greater(t, time.Until(m.domain(limited).NextOrder), time.Hour)
	require.True(t, m.holds(`SELECT count(*) = 2 FROM forge.notifications WHERE message->>'kind' = 'certificate.failed'`))
	for round, fault := range []func(*fleet.Node) (repair func() error){
		func(n *fleet.Node) func() error {
			require.NoError(t, n.Kill())
			return func() error { return n.Resume(ctx) }
		},
		func(n *fleet.Node) func() error {
			require.NoError(t, n.Pause(ctx))
			return func() error { return n.Resume(ctx) }
		},
		func(n *fleet.Node) func() error {
			require.NoError(t, m.Partition(n.Name, true))
			return func() error { return m.Heal(n.Name) }
		},
	} {
		// Certificates are ordered for four domains, and each ACME order is paused at a different step.
		release := make(chan struct{})
		m.with(func() {
			m.held, m.resume = map[string]bool{stepOrder: true, stepChallenge: true, stepFinalize: true, stepDownload: true}, release
		})
		for i := range 4 {
			domains = append(domains, fmt.Sprintf("name-%d-%d.test", round, i))
		}
		m.setDomains(production, domains...)
		m.await("every step is held", func() (all bool) { m.with(func() { all = len(m.held) == 0 }); return all })
		owner, epoch, err := m.RoleOwner(ctx, role, 0)
		require.NoError(t, err)
		repair := fault(owner)
		_, _, err = m.RoleOwner(ctx, role, epoch)
		require.NoError(t, errors.Join(err, repair()))
		close(release) // Unblock the old coordinator's ACME requests, now that its successor is running too.
		require.NoError(t, m.WaitHealthy(ctx))
		m.awaitReady(domains[2:]...)
		m.with(func() { require.Equal(t, len(domains[2:]), m.issued, "one certificate for each name") })
	}
	m.with(func() {
		require.Equal(t, 1, m.orders[limited])
		require.LessOrEqual(t, m.orders[unreachable], 1+int(time.Since(begun)/(2*time.Minute)))
	})
}
