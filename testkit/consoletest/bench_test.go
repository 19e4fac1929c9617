// How quickly the console answers and follows the fleet.

package consoletest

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
		if i > 0 { // the first parses the templates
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
	api, home := s.Nodes()[2].Endpoint(), s.Nodes()[2].Endpoint()+"/console/" // a follower
	report(b, "overview", loadPage(b, home, 500))

	// From the answer of the transfer, which comes when the new leader's roles are active, would flatter: count from its start.
	browser := newBrowser(b)
	browser.open(home)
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
