// This file gathers symptoms from PostgreSQL, the release publishers and each node. A symptom is a problem that concerns
// neither the quorum nor the roles. Symptoms appear in the cluster's status, in doctor's report and in the metrics.

package doctor

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/storesite"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/symptoms"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// methodSymptoms asks a node for the findings that only it can see.
const methodSymptoms = "symptoms"

const (
	statusTimeout = 300 * time.Millisecond
	peerTimeout   = statusTimeout * 2 / 3 // This is shorter than statusTimeout, to leave the caller time for the round trip.
)

// sources holds the cached checks from which the examiner collects symptoms.
type sources struct {
	symptoms.Asker
	jobs, channels, peers *symptoms.Look
	alarms                *symptoms.Look   // the alarms that would be sent as notifications; used only for the metric
	own                   []*symptoms.Look // own holds the health checks that examine the local node.
}

func (e *Examiner) watchSymptoms() {
	withDatabase := func(maxAge time.Duration, find func(context.Context) []health.Finding) *symptoms.Look {
		return &symptoms.Look{MaxAge: maxAge, Find: func(ctx context.Context) []health.Finding {
			if ok, _ := e.host.Store.Writable(); !ok { // An unwritable database has its own finding.
				return nil
			}
			return find(ctx)
		}}
	}
	const often, seldom = 250 * time.Millisecond, 2 * time.Second
	e.sources = sources{
		Asker: symptoms.Asker{Ctx: e.cfg.Running, Go: e.cfg.Go},
		jobs:  withDatabase(often, func(ctx context.Context) []health.Finding { return symptoms.Jobs(ctx, e.host.Store) }),
		channels: withDatabase(seldom, func(ctx context.Context) []health.Finding {
			return symptoms.Channels(ctx, e.host.Store, e.cfg.Publishers, func() fsm.View { return e.host.Coordination.View().View })
		}),
		alarms: &symptoms.Look{Find: func(ctx context.Context) []health.Finding {
			// Omit the finding about the artifact store. Each daemon exports its own metric for the store, and the
			// alert on that metric names the daemon.
			return slices.DeleteFunc(e.Alarms(ctx).Active, func(f health.Finding) bool { return f.Code == CodeContentStore })
		}},
		peers: &symptoms.Look{MaxAge: often, Find: e.askSymptoms},
		own:   []*symptoms.Look{{MaxAge: often, Find: e.unready}, withDatabase(seldom, e.storeSymptoms), {MaxAge: seldom, Find: e.moduleFailures}},
	}
	if e.host.Endpoint != nil {
		e.host.Endpoint.Handle(transport.FamilyControl, methodSymptoms, func(context.Context, transport.Peer, []byte) (any, error) {
			if !e.started() {
				return nil, errStarting
			}
			return json.Marshal(append(e.sources.Ask(peerTimeout, e.sources.own...), e.parts().Observer.Local().Churn()...))
		})
	}
}

// Observe gathers the input for a cluster status, including the symptoms. It skips them if there is no quorum, because they are irrelevant then.
func (e *Examiner) Observe(ctx context.Context) health.Input {
	found := e.symptoms(statusTimeout)
	in := e.parts().Observer.Observe(ctx)
	in.Found, in.LastBackup = found, e.parts().LastBackup()
	return in
}

func (e *Examiner) symptoms(patience time.Duration) []health.Finding {
	if !e.started() || e.host.Coordination.View().Stale(e.host.Now()) {
		return nil
	}
	l := e.sources
	return l.Ask(patience, slices.Concat(l.own, []*symptoms.Look{l.peers, l.jobs, l.channels})...)
}

func (e *Examiner) askSymptoms(ctx context.Context) []health.Finding {
	ctx, cancel := context.WithTimeout(ctx, AskTimeout)
	defer cancel()
	probes := e.parts().Observer.Local().Probes
	found := make([][]health.Finding, len(probes))
	var wg tasks.Children
	for i, p := range probes {
		if p.Err == "" { // Skip unreachable members, which already have their own finding.
			wg.Go(func() {
				var text []byte
				if e.host.Endpoint.Call(ctx, p.Node, transport.FamilyControl, methodSymptoms, true, &text) == nil {
					_ = json.Unmarshal(text, &found[i]) // An error is ignored here, because doctor reports the nodes that do not answer.
				}
			})
		}
	}
	wg.Wait()
	return slices.Concat(found...)
}

// unready returns findings for this daemon's failing readiness checks. It omits the checks
// "postgresql" and "membership", because the cluster status already covers them.
func (e *Examiner) unready(ctx context.Context) []health.Finding {
	n := e.viewFacts()
	n.Unready = slices.DeleteFunc(e.parts().Unready(ctx), func(u diagnosis.Unready) bool { return u.Check == "postgresql" || u.Check == "membership" })
	return Symptoms(n)
}

func (e *Examiner) storeSymptoms(ctx context.Context) []health.Finding {
	if e.host.Blobs == nil {
		return nil
	}
	probed, isBucket := e.cfg.Site.BucketCondition()
	err := errors.Join(probed.Health, probed.Ownership) // At most one of the two errors is set.
	if !isBucket {
		err = e.cfg.Site.Owns(ctx)
	}
	var fault *cluster.Error
	switch {
	case !errors.As(err, &fault):
	case errors.Is(fault, storesite.ErrOtherSite):
		return []health.Finding{{
			Code: health.CodeStoreSite, Severity: health.SeverityFailure, Summary: "the artifact store does not belong to this fleet",
			Evidence: fault.Message, Fix: fault.Hint,
		}}
	case strings.HasPrefix(fault.Code, "FY-CAS-"): // This error is about the artifact store, not the database.
		n := e.viewFacts()
		if n.ContentError = err.Error(); isBucket {
			n.ContentError = describeFailure(err)
		}
		return Symptoms(n)
	}
	return nil
}

func (e *Examiner) moduleFailures(ctx context.Context) (found []health.Finding) {
	ctx, cancel := context.WithTimeout(ctx, describeTimeout)
	defer cancel()
	for _, find := range e.parts().Findings {
		found = append(found, find(ctx)...)
	}
	return slices.DeleteFunc(found, func(f health.Finding) bool { return f.Severity != health.SeverityFailure })
}

var findingMetric = prometheus.NewDesc("forgeyard_finding_active",
	"1 while this daemon sees the finding that forgeyard explain CODE describes. Those of the whole fleet are shown by the leader.", []string{"code"}, nil)

// Describe implements prometheus.Collector.
func (e *Examiner) Describe(out chan<- *prometheus.Desc) { out <- findingMetric }

// Collect implements prometheus.Collector. To avoid blocking, it exports the findings cached by the previous scrape or status request.
func (e *Examiner) Collect(out chan<- prometheus.Metric) {
	active := map[string]float64{
		health.CodeNoAgent: 0, health.CodeNoAgentFits: 0, health.CodeSchedulerRefused: 0, health.CodeChannel: 0, health.CodeStoreSite: 0,
		CodeContentStore: 0, CodeUnready: 0,
	}
	var found []health.Finding
	if l := e.sources; e.started() {
		found = l.Last(time.Second, l.own...)
		if _, leads := e.host.Coordination.Leadership(); leads {
			found = slices.Concat(found, l.Last(time.Second, l.jobs), l.Last(time.Minute, l.channels, l.alarms))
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
