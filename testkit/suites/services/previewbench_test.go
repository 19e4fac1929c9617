//go:build e2e

// This file measures how soon a preview with production's data answers, and what previews cost production.

package services

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/internal/runtimes"
)

// shipProduction ships the application of the previews, with a new version.
func (m previewTeam) shipProduction(migration string) {
	m.sh(strings.Replace(m.shipping("production", migration), " --preview", " --commit none", 1))
}

func (m previewTeam) startProduction(template string) {
	m.setTemplate(template)
	m.sh("printf postgres://postgres:first@db:5432/postgres | forgeyard secret set DATABASE_URL --env web/production")
	m.shipProduction("SELECT 0")
}

// BenchmarkPreview compares the first page of a preview with that of a staging copy, and of an ordinary shipment.
func BenchmarkPreview(b *testing.B) {
	runtimes.EachBenchmark(b, func(b *testing.B, rt *runtimes.Runtime) {
		m := newPreviewTeam(b, rt)
		m.patience = time.Hour
		m.sh(fillCommand() + " " + m.url("postgres:first", "postgres"))
		m.snapshot("--init")
		m.write("scrub.sql", "UPDATE customers SET mail = 'clean'")
		m.startProduction("data: production, scrub: scrub.sql, memory: 2GiB")
		count := 0
		preview := func() time.Duration {
			count++
			name := fmt.Sprint("pr-", count)
			took := m.timed(func() {
				m.sh(m.shipping(name, fmt.Sprint("SELECT ", count)))
				require.Equal(b, "1|clean\n", m.page(name))
			})
			if count > 1 { // The first keeps the seed.
				m.run("env", "delete", "web/"+name, "--yes")
			}
			return took
		}
		b.ReportMetric(preview().Seconds(), "without-seed-s")
		reportMedian(b, "preview", preview)
		m.run("env", "delete", "web/pr-1", "--yes")
		reportMedian(b, "ship", func() time.Duration {
			count++
			return m.timed(func() { m.shipProduction(fmt.Sprint("SELECT ", count)); m.page("web") })
		})
		b.ReportMetric(m.timed(func() {
			putBinaryInPath(b)
			m.sh(`mkdir web db; cp web.yaml web/environment.yaml; cp web-service.yaml web/service.yaml
				cp production.yaml db/environment.yaml; cp service.yaml db; mkdir files; mv web db files; cd files
				cp ../scrub.sql web; forgeyard recipe staging web/staging --from web/environment.yaml; staging/refill.sh`)
		}).Seconds(), "staging-s")
	}, runtimes.Podman)
}

// BenchmarkProductionBesidePreviews counts the pages of production, each of which queries its database.
func BenchmarkProductionBesidePreviews(b *testing.B) {
	runtimes.EachBenchmark(b, func(b *testing.B, rt *runtimes.Runtime) {
		m := newPreviewTeam(b, rt)
		m.startProduction("data: empty")
		rate := func() float64 {
			const period = 15 * time.Second
			var pages atomic.Int64
			var visitors sync.WaitGroup
			for range 8 {
				visitors.Go(func() {
					url := fmt.Sprintf("http://%s:%d/cgi-bin/list", m.Hosts()[0].Address, m.port)
					for began := time.Now(); time.Since(began) < period; {
						r, _ := http.NewRequest(http.MethodGet, url, nil)
						r.Host = "web.example.org"
						if answer, err := http.DefaultClient.Do(r); err == nil {
							if page, _ := io.ReadAll(answer.Body); strings.Contains(string(page), personal) {
								pages.Add(1)
							}
							_ = answer.Body.Close()
						}
					}
				})
			}
			visitors.Wait()
			return float64(pages.Load()) / period.Seconds()
		}
		alone := rate()
		for i := range 5 {
			m.sh(m.shipping(fmt.Sprint("pr-", i), "SELECT"))
		}
		const greed = `for i in 1 2 3 4 5 6 7 8; do timeout 25 sh -c 'while :; do :; done' & done
			timeout 25 sh -c 'while :; do tail /dev/zero; done'; wait`
		greedy := m.shell(`forgeyard env exec web/pr-0 -- sh -c "$(cat ` + m.write("greed", greed) + `)"`)
		require.NoError(b, greedy.Start())
		<-time.After(5 * time.Second)
		beside := rate()
		_ = greedy.Wait() // It may have been killed for its memory.
		b.ReportMetric(alone, "alone-pages/s")
		b.ReportMetric(beside/alone, "beside/alone")
	}, runtimes.Podman)
}
