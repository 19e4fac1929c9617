//go:build e2e

// This file compares file transfers to a distant host and from a distant agent with curl over the same link.

package benchmarks

import (
	"crypto/rand"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
)

// transferSite is a fleet whose host and agent are behind a high-latency link. A web server with the same latency serves as the baseline.
type transferSite struct {
	b        *testing.B
	fleet    *fleet.Fleet
	dir, url string
	versions int
}

// transfers returns the commands that transfer a new file of the given size, keyed by metric name. For
// a fair comparison, the curl commands also hash and sync the file, as Forgeyard does.
func (s *transferSite) transfers(size int) map[string]*exec.Cmd {
	s.versions++
	version := fmt.Sprint(s.versions)
	dir := filepath.Join(s.dir, version)
	file, content := filepath.Join(dir, "file"), make([]byte, size)
	rand.Read(content)
	require.NoError(s.b, os.Mkdir(dir, 0o755))
	require.NoError(s.b, os.WriteFile(file, content, 0o644))
	require.NoError(s.b, os.WriteFile(filepath.Join(dir, "service.yaml"), []byte("run: [sleep, '3000']\nhealth: {steady: 0s}\ndrain: 1s\n"), 0o644))
	timeCommand(s.b, command(s.b, s.fleet, "release", "create", "shop", version, "--file", dir))
	timeCommand(s.b, exec.Command("sync", file))
	const download = `curl -fsS --noproxy '*' "$0" | tee "$1" | sha256sum && sync "$1"`
	return map[string]*exec.Cmd{
		"host":  command(s.b, s.fleet, "env", "deploy", "shop/production", version, "--wait"),
		"agent": command(s.b, s.fleet, "run", "exec", "--artifact", "out=file", "--", "ln", file, "file"),
		"curl":  exec.Command("bash", "-o", "pipefail", "-c", download, s.url+"/"+version+"/file", filepath.Join(s.dir, "copy")),
	}
}

// medians times each transfer method three times, one transfer at a time, and returns the median for each method.
func (s *transferSite) medians(size int) map[string]time.Duration {
	times, medians := map[string][]time.Duration{}, map[string]time.Duration{}
	for range 3 {
		for name, cmd := range s.transfers(size) {
			times[name] = append(times[name], timeCommand(s.b, cmd))
			medians[name] = middle(times[name])
		}
	}
	s.b.Logf("%d bytes: %v", size, times)
	return medians
}

// together transfers a file with every method at once, and returns each method's duration. This saves
// time under packet loss, where transfers take minutes and are too slow to compete for bandwidth or CPU.
func (s *transferSite) together(size int) map[string]time.Duration {
	times := map[string]time.Duration{}
	var mu sync.Mutex
	var running sync.WaitGroup
	for name, cmd := range s.transfers(size) {
		running.Go(func() {
			took := timeCommand(s.b, cmd)
			mu.Lock()
			defer mu.Unlock()
			times[name] = took
		})
	}
	running.Wait()
	return times
}

// BenchmarkRoughTransfers measures 200 MB transfers over a network with a round-trip time of 50 ms. It
// runs without packet loss and then, unless -short is set, with 0.1% loss in each direction. The
// results for rollouts and jobs exclude their fixed overhead, which is measured with a tiny file.
func BenchmarkRoughTransfers(b *testing.B) {
	const size = 200_000_000
	inOwnNetwork(b)
	line := newDistantLine(b, 50*time.Millisecond)
	s := &transferSite{b: b, dir: b.TempDir()}
	s.fleet = startFleetWith(b, fleet.Options{Agents: 1, Hosts: 1, Unrelayed: true, DaemonsAt: distantLoopback})
	web := httptest.NewServer(http.FileServer(http.Dir(s.dir)))
	defer web.Close()
	s.url = strings.Replace(web.URL, "127.0.0.1", distantLoopback.String(), 1)
	timeCommand(b, command(b, s.fleet, "host", "label", s.fleet.Hosts()[0].Name, "web"))
	set := command(b, s.fleet, "env", "set", "-")
	set.Stdin = strings.NewReader("{name: shop/production, hosts: [web], rollout: {watch: 0s}}")
	timeCommand(b, set)

	overhead := s.medians(16)
	report := func(prefix string, took map[string]time.Duration) {
		b.ReportMetric(took["curl"].Seconds(), prefix+"curl-s")
		for _, name := range []string{"host", "agent"} {
			seconds := (took[name] - overhead[name]).Seconds()
			b.ReportMetric(seconds, prefix+name+"-s")
			b.ReportMetric(seconds/took["curl"].Seconds(), prefix+name+"-x-curl")
		}
	}
	b.ReportMetric(0, "ns/op")
	report("", s.medians(size))
	if !testing.Short() {
		line.lossPerMille.Store(1)
		report("lossy-", s.together(size))
		require.Positive(b, line.lost.Load())
	}
}
