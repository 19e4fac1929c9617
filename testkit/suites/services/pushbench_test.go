//go:build e2e

// This file measures the time from git push until the new version serves its first request. The application has
// a large container image in which one layer changes. The result is compared with doing the same steps by hand.

package services

import (
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/runtimes"
)

func BenchmarkImagePush(b *testing.B) {
	runtimes.EachBenchmark(b, func(b *testing.B, rt *runtimes.Runtime) { measureImagePush(b, rt, 231) })
}

func BenchmarkLargeImagePush(b *testing.B) {
	runtimes.EachBenchmark(b, func(b *testing.B, rt *runtimes.Runtime) { measureImagePush(b, rt, 2000) })
}

// pushPhasesSQL returns when a commit's build began, its job began and ended, and its rollout was requested.
const pushPhasesSQL = `
SELECT b.created_at, l.accepted_at, l.ended_at, (SELECT max(requested_at) FROM forge.rollouts)
  FROM forge.builds b JOIN forge.jobs j ON j.run_id = b.run_id JOIN forge.leases l ON l.job_id = j.id WHERE b.commit = $1`

const firstEndedSQL = `
SELECT EXISTS (SELECT FROM forge.rollouts WHERE finished_at IS NOT NULL) OR EXISTS (SELECT FROM forge.builds WHERE state = 'failed')`

func measureImagePush(b *testing.B, rt *runtimes.Runtime, megabytes int) {
	const rounds, rest = 5, 4 * time.Second // The pause between rounds lets the agent clean up its images.
	// Fill the base image with 50 kB files. Overall they compress to about a third of their size, like the files of a Linux distribution.
	base := fmt.Sprintf("mkdir lib; { head -c %dMB /dev/urandom; head -c %dMB /dev/zero; } | split -a 5 -b 50kB - lib/", megabytes*3/10, megabytes*7/10)
	s := newImageShop(b, rt, fleet.Options{Fsync: true, Unrelayed: true}, base, "")
	figures, stored := map[string][]time.Duration{}, 0
	for i := range rounds + 1 {
		page, before := fmt.Sprint("version ", i), s.storedBytes()
		s.push(page)
		pushed := time.Now()
		if i == 0 {
			// Wait up to ten minutes in the first round, because pulling, pushing and loading the whole base image can exceed the usual timeout.
			for began := time.Now(); time.Since(began) < 10*time.Minute && !s.holds(firstEndedSQL); {
				<-time.After(time.Second)
			}
			s.awaitBuild(1)
		}
		s.awaitSwitches(i + 1)
		s.awaitServed(page)
		served := time.Now()
		var built, began, ended, requested time.Time
		require.NoError(b, s.Query(b.Context(), pushPhasesSQL, []any{s.head}, &built, &began, &ended, &requested))
		s.awaitContainers(s.host, 1)
		<-time.After(rest)
		byHand := s.byHand(fmt.Sprint("by hand ", i))
		if i > 0 { // the first round transfers the base image, and is not measured
			stored = max(stored, s.storedBytes()-before)
		}
		for name, took := range map[string]time.Duration{
			"live-ms": served.Sub(pushed), "by-hand-ms": byHand,
			"to-job-ms": began.Sub(pushed), "job-ms": ended.Sub(began), "to-rollout-ms": requested.Sub(ended), "rollout-ms": served.Sub(requested),
		} {
			figures[name] = append(figures[name], took)
		}
	}
	median := func(name string) float64 { return float64(slices.Sorted(slices.Values(figures[name][1:]))[rounds/2]) }
	reportMedians(b, figures)
	b.ReportMetric(median("live-ms")/median("by-hand-ms"), "x-by-hand")
	b.ReportMetric(float64(stored)/1e6, "stored-MB")
}

// awaitSwitches waits until the keeper's log shows count version switches. Polling the service would start a process
// per request and slow every step by a quarter. The manual deployment that serves as the baseline has no such load.
func (s *imageShop) awaitSwitches(count int) {
	s.await("the host has switched", func() bool {
		log, err := os.ReadFile(s.Hosts()[0].Keeper.LogFile())
		require.NoError(s.t, err)
		return strings.Count(string(log), " switched ") >= count
	})
}

// byHand deploys an image manually: it builds the image, pushes it to a registry, pulls it and runs it. It returns the time until the first response.
func (s *imageShop) byHand(page string) time.Duration {
	const image, address = runtimes.Registry + "/shop", "127.0.0.1:8099"
	s.sh("mkdir -p by-hand")
	s.write("by-hand/Dockerfile", s.files["Dockerfile"])
	s.write("by-hand/index.html", page)
	began := time.Now()
	s.agent.Sh(s.t, fmt.Sprintf("$RUNTIME build -t %s %s/by-hand && $RUNTIME push %[1]s", image, s.dir))
	out := s.host.Sh(s.t, fmt.Sprintf("$RUNTIME pull %s && $RUNTIME run --detach --env PORT=80 --publish %s:80 %[1]s", image, address))
	s.await("it answers", func() bool { got, _ := get(http.DefaultClient, "http://"+address); return got == page })
	took := time.Since(began)
	s.host.Sh(s.t, "id="+out[strings.LastIndexByte(out, '\n')+1:]+"; $RUNTIME kill $id; $RUNTIME rm --force $id")
	return took
}
