//go:build e2e

// This file benchmarks response compression in Forgeyard's proxy and in Caddy, with the same backend behind both.

package host_test

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/programs"
)

// BenchmarkCompressionBesideCaddy measures the keeper's proxy and Caddy in alternating rounds.
// Besides their request rates it reports the CPU time for each answer, which depends less on what else the machine does.
func BenchmarkCompressionBesideCaddy(b *testing.B) {
	ours, dir := startMachine(b), b.TempDir()
	service := ours.webService()
	service.Proxy.Compress = true
	ours.deploy(ours.instance("1", ours.listen(), service, nil), 0)

	address, err := fleet.FreeAddress("tcp")
	require.NoError(b, err)
	config := strings.Replace(caddyfile, "reverse_proxy", "encode zstd gzip\n\treverse_proxy", 1)
	require.NoError(b, os.WriteFile(filepath.Join(dir, "Caddyfile"), fmt.Appendf(nil, config, address, ours.get("/port")), 0o600))
	caddy, err := fleet.StartProcess("caddy", programs.Find(b, "caddy"), []string{"run", "--config", "Caddyfile"},
		[]string{"XDG_DATA_HOME=" + dir, "XDG_CONFIG_HOME=" + dir}, dir, filepath.Join(dir, "log"))
	require.NoError(b, err)
	defer func() { require.NoError(b, caddy.Kill()) }()
	theirs := &machine{public: address.String(), client: ours.client}
	ours.until("Caddy answers", func() bool { return theirs.get("/") == "1" })

	for _, encoding := range []string{"gzip", "zstd"} {
		var own, other compressedLoad
		for range 4 {
			own.run(b, ours, ours.keeper.PID(), encoding)
			other.run(b, theirs, caddy.PID(), encoding)
		}
		for prefix, l := range map[string]*compressedLoad{encoding: &own, "caddy-" + encoding: &other} {
			b.ReportMetric(l.rate(), prefix+"-req/s")
			b.ReportMetric(float64(l.cpu.Microseconds()/l.answers.Load()), prefix+"-cpu-us")
			b.ReportMetric(float64(l.bytes.Load()/l.answers.Load()), prefix+"-bytes")
		}
		b.ReportMetric(own.rate()/other.rate(), encoding+"-x-caddy")
	}
}

// compressedLoad holds the totals of several rounds of requests in the compression benchmark.
type compressedLoad struct {
	answers, bytes atomic.Int64
	took, cpu      time.Duration
}

func (l *compressedLoad) rate() float64 { return float64(l.answers.Load()) / l.took.Seconds() }

// run keeps 16 connections busy for a second. pid is the server's process.
func (l *compressedLoad) run(b *testing.B, m *machine, pid int, encoding string) {
	var clients sync.WaitGroup
	began, used := time.Now(), serverCPU(pid)
	for range 16 {
		clients.Go(func() {
			for time.Since(began) < time.Second {
				req, _ := http.NewRequest(http.MethodGet, "http://"+m.public+"/page", nil)
				req.Header.Set("Accept-Encoding", encoding)
				res, err := m.client.Do(req)
				if err != nil {
					b.Error(err)
					return
				}
				n, err := io.Copy(io.Discard, res.Body)
				if _ = res.Body.Close(); err != nil || res.Header.Get("Content-Encoding") != encoding {
					b.Errorf("%s with %v: %v", res.Status, res.Header, err)
					return
				}
				l.answers.Add(1)
				l.bytes.Add(n)
			}
		})
	}
	clients.Wait()
	require.False(b, b.Failed())
	l.took, l.cpu = l.took+time.Since(began), l.cpu+serverCPU(pid)-used
}

// serverCPU returns the CPU time of a process, together with that of its child if that is a keeper's proxy.
func serverCPU(pid int) (sum time.Duration) {
	// The first three are indexes of the fields that follow the name in /proc/PID/stat. tick is the unit of its CPU times.
	const parent, user, system, tick = 1, 11, 12, 10 * time.Millisecond
	all, _ := filepath.Glob("/proc/[0-9]*")
	for _, dir := range all {
		stat, _ := os.ReadFile(dir + "/stat")
		_, rest, _ := strings.Cut(string(stat), ") ")
		fields, counts := strings.Fields(rest), filepath.Base(dir) == strconv.Itoa(pid)
		if len(fields) <= system {
			continue
		}
		if fields[parent] == strconv.Itoa(pid) {
			command, _ := os.ReadFile(dir + "/cmdline")
			counts = strings.HasSuffix(string(command), "host\x00proxy\x00")
		}
		if counts {
			u, _ := strconv.Atoi(fields[user])
			s, _ := strconv.Atoi(fields[system])
			sum += time.Duration(u+s) * tick
		}
	}
	return sum
}
