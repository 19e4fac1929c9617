// What status, doctor and the metrics learn beyond quorum and roles: from PostgreSQL, the publishers and each node.

package daemon

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/doctor"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/storesite"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/symptoms"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport"
)

// methodSymptoms asks a node for the findings that only it can see. The previous release has none to give.
const methodSymptoms = "symptoms"

const (
	statusPatience = 300 * time.Millisecond
	peerPatience   = statusPatience * 2 / 3 // leaves the asker time for the round trip
)

// looks are the examiner's sources of symptoms.
type looks struct {
	symptoms.Asker
	jobs, channels, peers *symptoms.Look
	own                   []*symptoms.Look // of this node
}

func (e *examiner) watchSymptoms() {
	d, publishers := e.d, e.d.publishers()
	withDatabase := func(maxAge time.Duration, find func(context.Context) []health.Finding) *symptoms.Look {
		return &symptoms.Look{MaxAge: maxAge, Find: func(ctx context.Context) []health.Finding {
			if ok, _ := d.store.Writable(); !ok { // which is the finding
				return nil
			}
			return find(ctx)
		}}
	}
	const often, seldom = 250 * time.Millisecond, 2 * time.Second
	e.looks = looks{
		Asker: symptoms.Asker{Ctx: d.ctx, Go: d.work.Go},
		jobs:  withDatabase(often, func(ctx context.Context) []health.Finding { return symptoms.Jobs(ctx, d.store) }),
		channels: withDatabase(seldom, func(ctx context.Context) []health.Finding {
			return symptoms.Channels(ctx, d.store, publishers, func() fsm.View { return d.backend.View().View })
		}),
		peers: &symptoms.Look{MaxAge: often, Find: e.askSymptoms},
		own:   []*symptoms.Look{{MaxAge: often, Find: e.unready}, withDatabase(seldom, e.storeSymptoms), {MaxAge: seldom, Find: e.moduleFailures}},
	}
	if d.endpoint != nil {
		d.endpoint.Handle(transport.FamilyControl, methodSymptoms, func(context.Context, transport.Peer, []byte) (any, error) {
			if !e.started.Load() {
				return nil, errNoView
			}
			return json.Marshal(append(e.looks.Ask(peerPatience, e.looks.own...), d.observer.Local().Churn()...))
		})
	}
}

// Observe gathers the input of a status with its symptoms. Without a quorum they are beside the point.
func (e *examiner) Observe(ctx context.Context) health.Input {
	found := e.symptoms(statusPatience)
	in := e.d.observer.Observe(ctx)
	in.Found = found
	return in
}

func (e *examiner) symptoms(patience time.Duration) []health.Finding {
	if !e.started.Load() || e.d.backend.View().Stale(e.d.out.Now()) {
		return nil
	}
	l := e.looks
	return l.Ask(patience, slices.Concat(l.own, []*symptoms.Look{l.peers, l.jobs, l.channels})...)
}

func (e *examiner) askSymptoms(ctx context.Context) []health.Finding {
	ctx, cancel := context.WithTimeout(ctx, doctor.AskTimeout)
	defer cancel()
	probes := e.d.observer.Local().Probes
	found := make([][]health.Finding, len(probes))
	var wg sync.WaitGroup
	for i, p := range probes {
		if p.Err == "" { // an unreachable member is a finding already
			wg.Go(func() {
				var text []byte
				if e.d.endpoint.Call(ctx, p.Node, transport.FamilyControl, methodSymptoms, true, &text) == nil {
					_ = json.Unmarshal(text, &found[i]) // doctor says which nodes give no answer
				}
			})
		}
	}
	wg.Wait()
	return slices.Concat(found...)
}

// unready leaves out the checks whose failure a status shows in other words.
func (e *examiner) unready(ctx context.Context) []health.Finding {
	n := e.viewFacts()
	for _, r := range e.d.checks.Run(ctx) {
		if r.Err != nil && r.Name != "postgresql" && r.Name != "membership" {
			n.Unready = append(n.Unready, doctor.Unready{Check: r.Name, Reason: r.Err.Error()})
		}
	}
	return doctor.Symptoms(n)
}

func (e *examiner) storeSymptoms(ctx context.Context) []health.Finding {
	if e.d.content == nil {
		return nil
	}
	var fault *cluster.Error
	switch err := e.d.site().Owns(ctx); {
	case !errors.As(err, &fault):
	case errors.Is(fault, storesite.ErrOtherSite):
		return []health.Finding{{
			Code: health.CodeStoreSite, Severity: health.SeverityFailure, Summary: "the content store is not this site's", Evidence: fault.Message, Fix: fault.Hint,
		}}
	case strings.HasPrefix(fault.Code, "FY-CAS-"): // not the database's
		n := e.viewFacts()
		n.ContentError = err.Error()
		return doctor.Symptoms(n)
	}
	return nil
}

func (e *examiner) moduleFailures(ctx context.Context) (found []health.Finding) {
	ctx, cancel := context.WithTimeout(ctx, describeTimeout)
	defer cancel()
	for _, find := range e.d.findings {
		found = append(found, find(ctx)...)
	}
	return slices.DeleteFunc(found, func(f health.Finding) bool { return f.Severity != health.SeverityFailure })
}

var findingMetric = prometheus.NewDesc("forgeyard_finding_active",
	"1 while this daemon sees the finding that forgeyard explain CODE describes. Those of the whole fleet are shown by the leader.", []string{"code"}, nil)

// Describe implements prometheus.Collector.
func (e *examiner) Describe(out chan<- *prometheus.Desc) { out <- findingMetric }

// Collect implements prometheus.Collector. It never waits, so it shows what the previous scrape or status found.
func (e *examiner) Collect(out chan<- prometheus.Metric) {
	active := map[string]float64{
		health.CodeNoAgent: 0, health.CodeNoAgentFits: 0, health.CodeSchedulerRefused: 0, health.CodeChannel: 0, health.CodeStoreSite: 0,
		doctor.CodeContentStore: 0, doctor.CodeUnready: 0,
	}
	var found []health.Finding
	if l := e.looks; e.started.Load() {
		found = l.Last(time.Second, l.own...)
		if _, leads := e.d.backend.Leadership(); leads {
			found = slices.Concat(found, l.Last(time.Second, l.jobs), l.Last(time.Minute, l.channels))
		}
	}
	for _, f := range found {
		if f.Severity != health.SeverityNote {
			active[f.Code] = 1
		}
	}
	for code, value := range active {
		out <- prometheus.MustNewConstMetric(findingMetric, prometheus.GaugeValue, value, code)
	}
}
