//go:build e2e

// This file measures the time that a cache saves and that a container costs, each compared with doing the same work by hand.

package agents

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// moduleEnv names another Go module to build, in place of this one.
const moduleEnv = "FORGEYARD_BENCH_MODULE"

func median(values []float64) float64 { return slices.Sorted(slices.Values(values))[len(values)/2] }

// timeJob returns the milliseconds from a job's acceptance to its completion: that includes preparing its source, caches and container.
func (s *site) timeJob(b *testing.B, a *agent, job string, flags ...string) (ms float64) {
	id := s.submit(b, a, job, flags...)
	s.ends(b, id, "succeeded")
	require.NoError(b, s.Query(b.Context(), `SELECT 1000 * extract(epoch FROM ended_at - accepted_at) FROM forge.leases ORDER BY accepted_at DESC LIMIT 1`, nil, &ms))
	return ms
}

func timed(f func()) (ms float64) {
	began := time.Now()
	f()
	return float64(time.Since(began)) / float64(time.Millisecond)
}

// BenchmarkGoBuildCache compiles this module three ways: as a job without a cache, as a job with its cache,
// and directly with a warm cache. Each links the program every time, and reads the machine's module cache.
func BenchmarkGoBuildCache(b *testing.B) {
	const rounds = 5
	module, target := cmp.Or(os.Getenv(moduleEnv), "../../.."), "./cmd/forgeyard"
	if os.Getenv(moduleEnv) != "" {
		target = "."
	}
	found, err := exec.Command("go", "env", "GOROOT", "GOMODCACHE").Output()
	require.NoError(b, err)
	goroot, modules, _ := strings.Cut(strings.TrimSpace(string(found)), "\n")
	build := fmt.Sprintf("GOFLAGS=-buildvcs=false GOPROXY=off GOTOOLCHAIN=local GOMODCACHE=%s %s/bin/go build -o $TMPDIR/program %s", modules, goroot, target)
	cache := b.TempDir()
	byHand := func() {
		cmd := exec.Command("sh", "-ec", build)
		cmd.Dir, cmd.Env = module, []string{"PATH=" + os.Getenv("PATH"), "HOME=" + cache, "TMPDIR=" + b.TempDir()}
		out, err := cmd.CombinedOutput()
		require.NoError(b, err, string(out))
	}
	s := newSite(b)
	a := s.agent(b, "builder")
	asJob := func() float64 {
		return s.timeJob(b, a, "cache: [~/.cache/go-build]\nrun: "+build, "--source", module, "--exclude", "/bin", "--exclude", "node_modules")
	}
	cold := asJob()
	byHand()
	var cached, warm []float64
	for range rounds * b.N {
		cached, warm = append(cached, asJob()), append(warm, timed(byHand))
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(cold, "cold-ms")
	b.ReportMetric(median(cached), "cached-ms")
	b.ReportMetric(median(warm), "by-hand-ms")
	b.ReportMetric(median(cached)/median(warm), "x-by-hand")
}

// BenchmarkImage compares running `true` as a job in an image with running it directly through `podman run`.
func BenchmarkImage(b *testing.B) {
	const rounds = 15
	s, p := newSite(b), newPodman(b)
	a := s.agent(b, "containers", p.flags()...)
	run := slices.Concat([]string{"run", "--rm", "--entrypoint", "/bin/sh"}, strings.Fields(runArgs), []string{"--volume", b.TempDir() + ":/work", image, "-ec", "true"})
	var jobs, byHand []float64
	for range rounds * b.N {
		jobs, byHand = append(jobs, s.timeJob(b, a, inImage+"run: 'true'")), append(byHand, timed(func() { p.run(b, run...) }))
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(median(jobs), "job-ms")
	b.ReportMetric(median(byHand), "podman-ms")
	b.ReportMetric(median(jobs)/median(byHand), "x-podman")
}
