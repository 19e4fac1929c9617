//go:build e2e

// This file measures how quickly the console answers and follows the fleet.

package console

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/testkit/fleet"
)

func report(b *testing.B, name string, took []time.Duration) {
	slices.Sort(took)
	b.ReportMetric(took[len(took)/2].Seconds()*1000, name+"-p50-ms")
	b.ReportMetric(took[len(took)*99/100].Seconds()*1000, name+"-p99-ms")
}

func loadPage(b *testing.B, url string, times int) (took []time.Duration) {
	for i := range times + 1 {
		began := time.Now()
		resp, err := http.Get(url)
		require.NoError(b, err)
		page, err := io.ReadAll(resp.Body)
		require.NoError(b, err)
		require.NoError(b, resp.Body.Close())
		require.NotContains(b, string(page), "What to do:")
		if i > 0 { // Skip the first request, which also parses the templates.
			took = append(took, time.Since(began))
		}
	}
	return took
}

const millionJobs = `
SET session_replication_role = replica;
INSERT INTO forge.runs (id, name, request_digest) SELECT lpad(n::text, 26, '0'), 'old', sha256('x') FROM generate_series(1, 100000) n;
INSERT INTO forge.jobs (id, run_id, name, steps, timeout_ms, state, finished_at)
SELECT lpad(n::text, 26, '0'), lpad(((n + 9) / 10)::text, 26, '0'), 'job' || n % 10, '[{"argv":["true"]}]', 1000, 'succeeded', now() FROM generate_series(1, 1000000) n;
ANALYZE forge.runs, forge.jobs`

func BenchmarkConsole(b *testing.B) {
	s := start(b, fleet.Options{})
	api, home := s.Nodes()[2].Endpoint(), s.Nodes()[2].Endpoint()+"/console/" // Use the third daemon, which is a follower.
	report(b, "overview", loadPage(b, home+"fleet", 500))

	// Measure from the start of each leadership transfer. The transfer request returns only when the new
	// leader's roles are active, so measuring from there would understate the delay.
	browser := newBrowser(b)
	browser.open(home + "fleet")
	var took []time.Duration
	for i := range 10 {
		target := s.Nodes()[(i+1)%2].Name
		browser.eval(fmt.Sprintf(`void (window.shown = new Promise(done => new MutationObserver(() => document.getElementById("leader").innerText == %q && done(Date.now()))
			.observe(document.body, {subtree: true, characterData: true, childList: true})))`, target))
		began := time.Now()
		require.NoError(b, s.Nodes()[2].Call(b.Context(), http.MethodPost, "/v1/cluster/transfer-leader", map[string]string{"node": target}, nil))
		shown, err := strconv.ParseInt(browser.eval("window.shown"), 10, 64)
		require.NoError(b, err)
		took = append(took, time.UnixMilli(shown).Sub(began))
	}
	report(b, "leader-change", took)
	browser.open("about:blank")

	c, err := pgx.Connect(b.Context(), s.DSN("postgres"))
	require.NoError(b, err)
	defer c.Close(b.Context())
	_, err = c.Exec(b.Context(), millionJobs)
	require.NoError(b, err)
	report(b, "runs", loadPage(b, api+"/console/runs", 100))
}

// firstScreen is the time from the start of a navigation to the first frame of the loaded page.
func firstScreen(b *testing.B, browser *browser, url, selector, want string) time.Duration {
	browser.open("about:blank")
	browser.open(url)
	ms, err := strconv.ParseFloat(browser.eval(`new Promise(done => new PerformanceObserver(list => done(Math.max(list.getEntries()[0].startTime,
		performance.getEntriesByType("navigation")[0].domContentLoadedEventEnd))).observe({type: "paint", buffered: true}))`), 64)
	require.NoError(b, err)
	browser.await(selector, want)
	return time.Duration(ms * float64(time.Millisecond))
}

// fullLog prints coloured output of almost 64 MiB, the size limit of a log, with one failure near the end.
const fullLog = `awk 'BEGIN { for (n = 1; n <= 780000; n++) if (n == 770000) print "--- FAIL: TestCheckout"; else
	printf "\033[32mok\033[0m  shop/internal/cart/case_%06d  %09d  coverage: 81.5%% of statements\n", n, rand() * 1e9 }'; exit 1`

// BenchmarkWork measures three console operations in Chromium: opening a full job log, searching it,
// and opening a run of 2,000 jobs. Each log is opened cold, before any daemon has read it.
func BenchmarkWork(b *testing.B) {
	const trials = 5
	s := start(b, fleet.Options{})
	browser, runs := newBrowser(b), s.Nodes()[2].Endpoint()+"/console/runs/"
	finish := func(jobs ...model.JobSpec) (run model.Run) {
		id := s.submit(model.RunSpec{Name: "bench", Jobs: jobs})
		require.Eventually(b, func() bool {
			err := s.Nodes()[0].Call(b.Context(), http.MethodGet, "/v1/runs/"+id, nil, &run)
			return err == nil && run.Counts.Open() == 0 && run.Jobs[0].Leases[0].LogFinal
		}, 10*patience, time.Second)
		return run
	}
	firstScreen(b, browser, runs+finish(script("warm", "echo warm")).ID, "#log", "warm")
	var opened, searched, listed []time.Duration
	for range trials {
		run := finish(script("test", fullLog))
		require.Greater(b, run.Jobs[0].Leases[0].LogBytes, int64(60<<20))
		opened = append(opened, firstScreen(b, browser, runs+run.ID, "#L770000", "FAIL"))
		searched = append(searched, firstScreen(b, browser, runs+run.ID+"?find=Case_779999", "#hits", "1 line "))
	}
	report(b, "log", opened)
	report(b, "search", searched)

	jobs := []model.JobSpec{script("prepare", "true")}
	for n := 2; n <= model.MaxJobs; n++ {
		jobs = append(jobs, script(fmt.Sprint("shard-", n), fmt.Sprintf("echo shard; [ %d != 1900 ]", n), "prepare"))
	}
	page := runs + finish(jobs...).ID
	for range trials {
		listed = append(listed, firstScreen(b, browser, page, "#failures", "shard-1900"))
	}
	report(b, "run", listed)
	browser.open("about:blank")
	report(b, "run-server", loadPage(b, page, trials))
}
