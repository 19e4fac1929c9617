// This file adds the hosts' request counts to this daemon's metrics, and to the last hour's statistics in PostgreSQL.

package gateway

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

var (
	requestsMetric = prometheus.NewDesc("forgeyard_service_requests_total", "Requests to an environment, on the hosts that are linked to this daemon.",
		[]string{"environment"}, nil)
	errorsMetric = prometheus.NewDesc("forgeyard_service_request_errors_total", "Requests to an environment that were answered with a status of 500 or above.",
		[]string{"environment"}, nil)
	latencyMetric = prometheus.NewDesc("forgeyard_service_request_seconds", "Time from a request to its response header.", []string{"environment"}, nil)
)

// Traffic sums the request statistics that hosts report, for each environment. It implements prometheus.Collector.
type Traffic struct {
	mu      sync.Mutex
	sum     map[string]wire.Traffic // by environment
	unsaved map[string]wire.Traffic // the part of sum that has not been stored in PostgreSQL yet
}

// add adds a host's request counts to the totals. It ignores environments for which the host has been
// sent no order. The caller must hold the gateway's mutex.
func (t *Traffic) add(l *link, counts map[string]wire.Traffic) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for environment, more := range counts {
		if _, ordered := l.stamps[environment]; ordered {
			t.sum, t.unsaved = addCount(t.sum, environment, more), addCount(t.unsaved, environment, more)
		}
	}
}

func addCount(to map[string]wire.Traffic, environment string, more wire.Traffic) map[string]wire.Traffic {
	if to == nil {
		to = map[string]wire.Traffic{}
	}
	sum := to[environment]
	sum.Add(more)
	to[environment] = sum
	return to
}

const (
	saveCountsEvery  = 5 * time.Second // A host sends its counts at the same interval.
	lockNotAvailable = "55P03"
)

// saveCounts adds the new HTTP request counts, if any, to the last hour's statistics. If it is unknown
// whether the transaction committed, the counts are dropped rather than counted twice.
func (x *exchanger) saveCounts(ctx context.Context) {
	if time.Since(x.savedAt) < saveCountsEvery {
		return
	}
	if time.Since(x.savedAt) > time.Minute { // No request counts have needed saving for a minute, so the error from the last save is obsolete.
		x.unsavedCounts = nil
	}
	t := &x.Traffic
	t.mu.Lock()
	counts := t.unsaved
	t.unsaved = nil
	t.mu.Unlock()
	maps.DeleteFunc(counts, func(_ string, c wire.Traffic) bool { return !c.Plausible() })
	if len(counts) == 0 {
		return
	}
	x.savedAt = time.Now()
	err := x.Store.Batch(ctx, func(b *pgx.Batch) { record.QueueRequestCounts(b, counts) })
	x.unsavedCounts = nil
	if query.State(err) == lockNotAvailable {
		t.mu.Lock()
		defer t.mu.Unlock()
		for environment, more := range counts {
			t.unsaved = addCount(t.unsaved, environment, more)
		}
	} else if err != nil {
		x.unsavedCounts = fmt.Errorf("store the counts of requests: %w", err)
	}
}

// forgetEvery is how often the gateway drops the request counts of deleted environments.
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
	x.forgotAt, x.staleCounts = time.Now(), nil
	var deleted []string
	err := x.Store.Batch(ctx, func(b *pgx.Batch) {
		query.Column(b, &deleted, `SELECT unnest($1::text[]) EXCEPT SELECT name FROM forge.environments WHERE NOT deleted`, counted)
	})
	if err != nil {
		x.staleCounts = fmt.Errorf("read which environments are deleted: %w", err)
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
