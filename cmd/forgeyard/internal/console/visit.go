// This file defines a visit, which is one request for a page.

package console

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/signin"
	"github.com/forgeyard/forgeyard/roles/client"
	release "github.com/forgeyard/forgeyard/roles/release/model"
)

// templates are parsed when the first page is asked for, so that a daemon's start does not pay for them.
var templates = sync.OnceValue(parseTemplates)

// refreshHeader is set when an open page refreshes itself.
const refreshHeader = "Forgeyard-Refresh"

type visit struct {
	console  *Console
	request  *http.Request
	status   health.ClusterStatus
	problems []access.Problem // problems holds the failed reads. The page shows them with the data that it did get.
	title    string           // title overrides the section's title.
	lacks    []string         // the permissions for whose lack the page leaves something out
	still    bool             // the page must not refresh itself

	recent map[string][]release.Release // the result of recentReleases, by project
	older  map[string]release.Release   // the releases that were read singly, by project and version
}

// blankVisit returns a visit that has not read the cluster's status.
func (c *Console) blankVisit(r *http.Request) *visit {
	return &visit{console: c, request: r, recent: map[string][]release.Release{}, older: map[string]release.Release{}}
}

func (c *Console) visit(r *http.Request) *visit {
	v := c.blankVisit(r)
	v.status = read(v, c.api.ClusterStatus)
	c.lag.add(v.status)
	return v
}

func (v *visit) view(s section, data any, live bool) view {
	s.Title = cmp.Or(v.title, s.Title)
	return view{
		Section: s, Nav: navigation(s.Path, v.usesBuilds()), Status: v.status,
		Caller: v.caller(), CSRF: signin.CSRFToken(v.request),
		Live: live && !v.still, Problems: v.problems, Data: data, Query: v.request.URL.Query(), Now: v.console.cfg.Now(),
		visit: v,
	}
}

func (v *visit) query(name string) string { return v.request.URL.Query().Get(name) }

func (v *visit) page() client.Page { return client.Page{Limit: 30, After: v.query("after")} }

// reportAge is how old doctor's report may be before a visit asks for a new one.
const reportAge = 2 * time.Second

// reportCache shares doctor's report among the console's users, who all have the permission cluster.read. A report takes a
// second if a node is dead, so pages show the previous one while the next is generated.
type reportCache struct {
	mu      sync.Mutex
	report  diagnosis.Report
	made    time.Time
	running chan struct{} // running is closed when the pending report is ready. It is nil if none is pending.
}

func (v *visit) report() diagnosis.Report {
	c, cache := v.console, &v.console.report
	cache.mu.Lock()
	age := c.cfg.Now().Sub(cache.made)
	if age > reportAge && cache.running == nil {
		done, ctx := make(chan struct{}), context.WithoutCancel(v.request.Context())
		cache.running = done
		c.cfg.Go(func() {
			var report diagnosis.Report
			defer func() { // This also runs after a panic, which Config.Go logs.
				cache.mu.Lock()
				defer cache.mu.Unlock()
				cache.report, cache.made, cache.running = report, c.cfg.Now(), nil
				close(done)
			}()
			report, _ = c.api.Doctor(ctx) // If this fails, the page shows only the findings from the cluster status.
		})
	}
	running := cache.running
	cache.mu.Unlock()
	if age > 5*reportAge && running != nil { // The cached report is too old to show, so wait for the new one.
		select {
		case <-running:
		case <-v.request.Context().Done():
		}
	}
	cache.mu.Lock()
	defer cache.mu.Unlock()
	return cache.report
}

// findings merges the findings of doctor's report with those of the cluster status. If a finding is in
// both, the one from the status is used, because it is more recent.
func (v *visit) findings(report diagnosis.Report) []health.Finding {
	found := slices.Clone(v.status.Findings)
	for _, f := range report.Findings() {
		same := func(g health.Finding) bool { return g.Code == f.Code && g.Subject == f.Subject }
		if i := slices.IndexFunc(found[:len(v.status.Findings)], same); i >= 0 {
			found[i].Evidence = f.Evidence // Doctor's report has more detailed evidence than the cluster status.
		} else if !f.FromStatus() {
			found = append(found, f)
		}
	}
	health.SortFindings(found)
	return found
}
