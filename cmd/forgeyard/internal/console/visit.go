// A visit: one request for a page, and its calls of the daemon's API.

package console

import (
	"bytes"
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/doctor"
)

// readTimeout keeps a page quick while PostgreSQL or a node hangs.
const readTimeout = 1800 * time.Millisecond

// templates are parsed when the first page is asked for, so that a daemon's start does not pay for them.
var templates = sync.OnceValue(parseTemplates)

type visit struct {
	console  *Console
	request  *http.Request
	status   health.ClusterStatus
	problems []access.Problem // of the reads that failed; the page shows them and whatever else it has
}

func (c *Console) visit(r *http.Request) *visit {
	v := &visit{console: c, request: r}
	v.status = read[health.ClusterStatus](v, "/v1/cluster/status")
	c.lag.add(v.status)
	return v
}

func (v *visit) view(s section, data any, live bool) view {
	return view{
		Section: s, Sections: sections(), Status: v.status, Caller: access.CallerOf(v.request.Context()), CSRF: csrfToken(v.request),
		Live: live, Problems: v.problems, Data: data,
	}
}

func (v *visit) query(name string) string { return v.request.URL.Query().Get(name) }

// answer collects what a route of the API writes.
type answer struct {
	header http.Header
	status int
	bytes.Buffer
}

func (a *answer) Header() http.Header    { return a.header }
func (a *answer) WriteHeader(status int) { a.status = status }
func (a *answer) Flush()                 {}

// call sends a request to the API as the caller of ctx.
func (c *Console) call(ctx context.Context, method, path string, body []byte) ([]byte, *access.Problem) {
	r, err := http.NewRequestWithContext(ctx, method, path, bytes.NewReader(body))
	if err != nil {
		_, p := access.Explain(access.ErrBadRequest)
		return nil, &p
	}
	out := &answer{header: http.Header{}, status: http.StatusOK}
	c.cfg.API.ServeHTTP(out, r)
	if out.status < http.StatusMultipleChoices {
		return out.Bytes(), nil
	}
	var refusal access.Document
	if json.Unmarshal(out.Bytes(), &refusal) != nil {
		_, refusal.Error = access.Explain(access.ErrNotFound)
	}
	return nil, &refusal.Error
}

// fetch reads a route's bytes. A failure is noted for the page, once for each cause.
func (v *visit) fetch(path string) []byte {
	ctx, cancel := context.WithTimeout(v.request.Context(), readTimeout)
	defer cancel()
	body, problem := v.console.call(ctx, http.MethodGet, path, nil)
	if problem != nil && !slices.ContainsFunc(v.problems, func(p access.Problem) bool { return p.Code == problem.Code }) {
		v.problems = append(v.problems, *problem)
	}
	return body
}

// read returns a route's document; the zero one when the read failed.
func read[T any](v *visit, path string) (doc T) {
	_ = json.Unmarshal(v.fetch(path), &doc) // the daemon's own document, or nothing
	return doc
}

// reportAge is how old doctor's report may be before a visit asks for a new one.
const reportAge = 2 * time.Second

// reportCache shares doctor's report among visitors, who all hold cluster.read. A report takes a second when a node
// is dead, so a page shows the last one while the next is made.
type reportCache struct {
	mu      sync.Mutex
	report  doctor.Report
	made    time.Time
	running chan struct{} // closed when the report under way is there; nil when none is
}

func (v *visit) report() doctor.Report {
	c, cache := v.console, &v.console.report
	cache.mu.Lock()
	age := c.cfg.Now().Sub(cache.made)
	if age > reportAge && cache.running == nil {
		done, ctx := make(chan struct{}), context.WithoutCancel(v.request.Context())
		cache.running = done
		c.cfg.Go(func() {
			var report doctor.Report
			body, _ := c.call(ctx, http.MethodGet, "/v1/cluster/doctor", nil)
			_ = json.Unmarshal(body, &report) // without it the page has the findings of the status
			cache.mu.Lock()
			defer cache.mu.Unlock()
			cache.report, cache.made, cache.running = report, c.cfg.Now(), nil
			close(done)
		})
	}
	running := cache.running
	cache.mu.Unlock()
	if age > 5*reportAge && running != nil { // too old to show
		select {
		case <-running:
		case <-v.request.Context().Done():
		}
	}
	cache.mu.Lock()
	defer cache.mu.Unlock()
	return cache.report
}

// findings are doctor's, with those that the status shows taken fresh from it.
func (v *visit) findings(report doctor.Report) []health.Finding {
	found := slices.Clone(v.status.Findings)
	for _, f := range report.Findings() {
		same := func(g health.Finding) bool { return g.Code == f.Code && g.Subject == f.Subject }
		if i := slices.IndexFunc(found[:len(v.status.Findings)], same); i >= 0 {
			found[i].Evidence = f.Evidence // doctor's is fuller
		} else if !f.FromStatus() {
			found = append(found, f)
		}
	}
	health.SortFindings(found)
	return found
}
