// Domains with their keys, which go only to the hosts of their environment, and the hosts' counts of requests.

package gateway

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func (g *Gateway) openDomains(ctx context.Context, host, environment string) (io.ReadCloser, error) {
	if model.CheckName(environment) != nil || g.Vault == nil {
		return nil, errNotAssigned
	}
	var assigned bool
	var domains []record.Domain
	err := g.Store.Batch(ctx, func(b *pgx.Batch) {
		query.Row(b, &assigned, `SELECT EXISTS (SELECT FROM forge.host_orders WHERE (host, environment) = ($1, $2) AND wanted ? 'domains')`, host, environment)
		query.Structs(b, &domains, record.DomainsSQL, environment)
	})
	if err != nil {
		return nil, err
	} else if !assigned {
		return nil, errNotAssigned
	}
	// The keys are read after the digest, so they are never older than it says.
	doc := wire.Domains{Digest: record.DigestOf(domains)}
	for _, d := range domains {
		var stored map[string]string
		if d.Certificate != nil {
			if stored, err = g.Vault.Newest(ctx, record.CertificateScope(d.Certificate.Name), []string{string(d.TLS)}); err != nil {
				return nil, err
			}
		}
		next := wire.Domain{Name: d.Name, TLS: d.TLS, Since: d.Since, Thumbprint: d.Thumbprint, PEM: stored[string(d.TLS)]}
		if d.Certificate != nil {
			next.StoredAs, next.StoredAt = d.Certificate.Name, d.StoredAt
		}
		doc.List = append(doc.List, next)
	}
	text, err := json.Marshal(doc)
	return io.NopCloser(bytes.NewReader(text)), err
}

var (
	requestsMetric = prometheus.NewDesc("forgeyard_service_requests_total", "Requests to an environment, on the hosts that are linked to this daemon.", []string{"environment"}, nil)
	errorsMetric   = prometheus.NewDesc("forgeyard_service_request_errors_total", "Those of the requests that were answered with 500 or above.", []string{"environment"}, nil)
	latencyMetric  = prometheus.NewDesc("forgeyard_service_request_seconds", "Time from a request to the header of its answer.", []string{"environment"}, nil)
)

// Traffic adds up what hosts have counted. It implements prometheus.Collector.
type Traffic struct {
	mu  sync.Mutex
	sum map[string]wire.Traffic // by environment
}

// add ignores an environment for which the host has no order. The caller holds the gateway's mutex.
func (t *Traffic) add(l *link, counts map[string]wire.Traffic) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for environment, more := range counts {
		if _, ordered := l.stamps[environment]; ordered {
			if t.sum == nil {
				t.sum = map[string]wire.Traffic{}
			}
			sum := t.sum[environment]
			sum.Add(more)
			t.sum[environment] = sum
		}
	}
}

// forgetEvery is how often the gateway looks for the counts of deleted environments.
const forgetEvery = 10 * time.Second

// forgetDeleted drops the counts of the environments that no longer exist, and reports whether others are left.
func (x *exchanger) forgetDeleted(ctx context.Context) (left bool) {
	t := &x.Traffic
	t.mu.Lock()
	counted := slices.Collect(maps.Keys(t.sum))
	t.mu.Unlock()
	if len(counted) == 0 || time.Since(x.forgotAt) < forgetEvery {
		return len(counted) > 0
	}
	x.forgotAt = time.Now()
	var deleted []string
	err := x.Store.Batch(ctx, func(b *pgx.Batch) {
		query.Column(b, &deleted, `SELECT unnest($1::text[]) EXCEPT SELECT name FROM forge.environments WHERE NOT deleted`, counted)
	})
	if err != nil {
		x.Logger.Debug("cannot read which environments are deleted", "err", err)
		return true
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.sum, func(environment string, _ wire.Traffic) bool { return slices.Contains(deleted, environment) })
	return len(t.sum) > 0
}

// Describe implements prometheus.Collector.
func (*Traffic) Describe(out chan<- *prometheus.Desc) {
	out <- requestsMetric
	out <- errorsMetric
	out <- latencyMetric
}

// Collect implements prometheus.Collector.
func (t *Traffic) Collect(out chan<- prometheus.Metric) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for environment, sum := range t.sum {
		buckets, below := map[float64]uint64{}, uint64(0)
		for i, bound := range wire.LatencyBounds() {
			below += sum.Within[i]
			buckets[bound] = below
		}
		out <- prometheus.MustNewConstMetric(requestsMetric, prometheus.CounterValue, float64(sum.Requests), environment)
		out <- prometheus.MustNewConstMetric(errorsMetric, prometheus.CounterValue, float64(sum.Errors), environment)
		out <- prometheus.MustNewConstHistogram(latencyMetric, sum.Requests, sum.Seconds, buckets, environment)
	}
}
