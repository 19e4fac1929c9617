//go:build e2e

// This file compares the keeper's proxy with Caddy, in front of the same process.

package host_test

import (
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
}
http://%s {
	bind 127.0.0.1
	reverse_proxy 127.0.0.1:%s
}
`

// BenchmarkProxyBesideCaddy measures the keeper's proxy and Caddy in alternating rounds, and reports the round with the median ratio of their rates.
func BenchmarkProxyBesideCaddy(b *testing.B) {
	program, dir := programs.Find(b, "caddy"), b.TempDir()
	ours := startMachine(b)
	ours.deploy(ours.web("1"), 0)

	address, err := fleet.FreeAddress("tcp")
	require.NoError(b, err)
	require.NoError(b, os.WriteFile(filepath.Join(dir, "Caddyfile"), fmt.Appendf(nil, caddyfile, address, ours.get("/port")), 0o600))
	caddy, err := fleet.StartProcess("caddy", program, []string{"run", "--config", "Caddyfile"},
		[]string{"XDG_DATA_HOME=" + dir, "XDG_CONFIG_HOME=" + dir}, dir, filepath.Join(dir, "log"))
	require.NoError(b, err)
	defer func() { require.NoError(b, caddy.Kill()) }()
	theirs := &machine{public: address.String(), client: ours.client}
	ours.until("Caddy answers", func() bool { return theirs.get("/") == "1" })

	rounds := make([][2]float64, 5)
	for i := range rounds {
		rounds[i] = [2]float64{requestRate(b, ours), requestRate(b, theirs)}
	}
	slices.SortFunc(rounds, func(x, y [2]float64) int { return int(1e6 * (x[0]/x[1] - y[0]/y[1])) })
	median := rounds[len(rounds)/2]
	b.ReportMetric(median[0], "req/s")
	b.ReportMetric(median[1], "caddy-req/s")
	b.ReportMetric(median[0]/median[1], "x-caddy")
}

// requestRate keeps 32 connections busy, which is as many as Caddy keeps open to a backend by default.
func requestRate(b *testing.B, m *machine) float64 {
	var answered, failed atomic.Int64
	var clients sync.WaitGroup
	began := time.Now()
	for range 32 {
		clients.Go(func() {
			for time.Since(began) < 1500*time.Millisecond {
				if answered.Add(1); m.call(http.MethodGet, "/", "") != "1" {
					failed.Add(1)
				}
			}
		})
	}
	clients.Wait()
	require.Zero(b, failed.Load())
	return float64(answered.Load()) / time.Since(began).Seconds()
}
