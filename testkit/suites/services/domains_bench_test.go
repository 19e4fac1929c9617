//go:build e2e

// This file measures HTTPS through the proxy beside Caddy and nginx, and the time from `env set` to a certificate on
// three hosts.

package services

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/programs"
)

const caddyfile = `{
	admin off
	auto_https off
	persist_config off
	servers {
		protocols h1 h2
	}
}
https://shop.test:%d {
	bind %s
	tls pair.pem pair.pem
	reverse_proxy 127.0.0.1:%s
}
`

// nginxConfig makes nginx keep its connections to the process open and write an access log, as Forgeyard's proxy does.
const nginxConfig = `daemon off; worker_processes auto; pid nginx.pid; events {}
http {
	access_log access.log; client_body_temp_path tmp; proxy_temp_path tmp; keepalive_requests 100000000;
	upstream process { server 127.0.0.1:%[3]s; keepalive 64; keepalive_requests 100000000; }
	server {
		listen %[2]s:%[1]d ssl http2; ssl_certificate pair.pem; ssl_certificate_key pair.pem; ssl_protocols TLSv1.3;
		location / { proxy_pass http://process; proxy_http_version 1.1; proxy_set_header Connection ""; proxy_set_header Host $host; }
	}
}
`

// rate keeps 32 clients busy for 1.5 s, and returns their requests a second.
func rate(b *testing.B, t *http.Transport, url string) float64 {
	return rateOver(b, 1500*time.Millisecond, t, url)
}

func rateOver(b *testing.B, period time.Duration, t *http.Transport, url string) float64 {
	var answered, failed atomic.Int64
	var clients sync.WaitGroup
	began, c := time.Now(), &http.Client{Transport: t}
	for range 32 {
		clients.Go(func() {
			for time.Since(began) < period {
				if _, err := get(c, url); err != nil {
					failed.Add(1)
				}
				answered.Add(1)
			}
		})
	}
	clients.Wait()
	require.Zero(b, failed.Load())
	return float64(answered.Load()) / time.Since(began).Seconds()
}

// BenchmarkHTTPSBesideCaddy compares Forgeyard's proxy with Caddy and nginx over HTTPS. All three use the
// same certificate and backend. Of several rounds, it reports the one with the median performance ratio.
func BenchmarkHTTPSBesideCaddy(b *testing.B) {
	m, dir, port := newNamed(b, "shop.test"), b.TempDir(), freePort(b)
	m.awaitReady("shop.test")
	h := m.Hosts()[0]
	c := &http.Client{Transport: m.transport(h, true)}
	backend, err := get(c, m.url("shop.test", "/port"))
	require.NoError(b, err)
	var stored struct{ List []struct{ PEM string } }
	text, err := os.ReadFile(filepath.Join(h.Dir(), "environments", production, "domains.json"))
	require.NoError(b, err)
	require.NoError(b, json.Unmarshal(text, &stored))
	require.NoError(b, os.WriteFile(filepath.Join(dir, "pair.pem"), []byte(stored.List[0].PEM), 0o600))
	require.NoError(b, os.WriteFile(filepath.Join(dir, "Caddyfile"), fmt.Appendf(nil, caddyfile, port, h.Address, backend), 0o600))
	caddy, err := fleet.StartProcess("caddy", programs.Find(b, "caddy"), []string{"run", "--config", "Caddyfile"},
		[]string{"XDG_DATA_HOME=" + dir, "XDG_CONFIG_HOME=" + dir}, dir, filepath.Join(dir, "log"))
	require.NoError(b, err)
	defer func() { require.NoError(b, caddy.Kill()) }()
	nginxPort := freePort(b)
	require.NoError(b, os.WriteFile(filepath.Join(dir, "nginx.conf"), fmt.Appendf(nil, nginxConfig, nginxPort, h.Address, backend), 0o600))
	nginx, err := fleet.StartProcess("nginx", "/usr/sbin/nginx", []string{"-p", dir, "-c", "nginx.conf", "-e", "stderr"}, nil, dir, filepath.Join(dir, "nginx.log"))
	require.NoError(b, err)
	defer func() { require.NoError(b, nginx.Stop(context.Background())) }()
	others := []struct{ name, url string }{{"caddy", fmt.Sprintf("https://shop.test:%d/", port)}, {"nginx", fmt.Sprintf("https://shop.test:%d/", nginxPort)}}

	for _, other := range others {
		m.await(other.name+" answers", func() bool { _, err := get(c, other.url); return err == nil })
		for _, unit := range []string{"req", "handshakes"} {
			t := m.transport(h, unit == "req")
			t.DisableKeepAlives = unit == "handshakes"
			rounds := make([][2]float64, 5)
			for i := range rounds {
				rounds[i] = [2]float64{rate(b, t, m.url("shop.test", "/")), rate(b, t, other.url)}
			}
			slices.SortFunc(rounds, func(x, y [2]float64) int { return int(1e6 * (x[0]/x[1] - y[0]/y[1])) })
			median := rounds[len(rounds)/2]
			b.ReportMetric(median[0], unit+"/s") // Each comparison overwrites this metric, so the reported value comes from the last one, with nginx.
			b.ReportMetric(median[1], other.name+"-"+unit+"/s")
			b.ReportMetric(median[0]/median[1], unit+"-x-"+other.name)
		}
	}
}

// BenchmarkCertificate measures the time from `env set` until the hosts have a certificate. It excludes the certificate authority's time from the ACME order to
// the download.
func BenchmarkCertificate(b *testing.B) {
	domains, figures := []string{"shop.test"}, map[string][]time.Duration{}
	m := newNamed(b, domains...)
	m.awaitReady(domains...)
	for i := range trials + 1 {
		name, begun := fmt.Sprintf("name-%d.test", i), time.Now()
		domains = append(domains, name)
		m.setDomains(production, domains...)
		for _, h := range m.Hosts() {
			m.await("the certificate", func() bool { return m.serial(h, name) != "" })
		}
		m.with(func() {
			figures["certificate-p50-ms"] = append(figures["certificate-p50-ms"], time.Since(begun)-m.took)
		})
	}
	reportMedians(b, figures)
}
