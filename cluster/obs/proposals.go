// This file measures the commit latency and the failures of proposals, in the process that proposes them.

package obs

import (
	"context"
	"log/slog"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
)

// Proposals measures the proposals of the backends it wraps. It is a prometheus.Collector.
type Proposals struct {
	spans   Spans
	now     func() time.Time
	latency prometheus.Histogram
	failed  *prometheus.CounterVec
}

// NewProposals returns a Proposals. spans may be nil, and now defaults to time.Now.
func NewProposals(spans Spans, now func() time.Time) *Proposals {
	if spans == nil {
		spans = NoSpans
	}
	if now == nil {
		now = time.Now
	}
	p := &Proposals{
		spans: spans, now: now,
		latency: prometheus.NewHistogram(prometheus.HistogramOpts{
			Namespace: namespace, Name: "raft_commit_latency_seconds",
			Help:    "Time from proposing a change in this process until it was committed, including any forwarding to the leader.",
			Buckets: []float64{.001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 5},
		}),
		failed: prometheus.NewCounterVec(prometheus.CounterOpts{
			Namespace: namespace, Name: "raft_proposals_failed_total", Help: "Proposals of this process that were not accepted, by kind of error.",
		}, []string{"kind"}),
	}
	for kind := cluster.NotLeader; kind <= cluster.Internal; kind++ {
		p.failed.WithLabelValues(kind.String())
	}
	return p
}

// Wrap returns a backend that delegates to b and measures its proposals.
func (p *Proposals) Wrap(b cluster.Backend) cluster.Backend { return measured{b, p} }

type measured struct {
	cluster.Backend
	proposals *Proposals
}

func (m measured) Propose(ctx context.Context, proposal fsm.Proposal) (cluster.Commit, error) {
	began := m.proposals.now()
	commit, err := m.Backend.Propose(ctx, proposal)
	m.proposals.note(ctx, proposal.Command, began, commit, err)
	return commit, err
}

func (p *Proposals) note(ctx context.Context, c fsm.Command, began time.Time, commit cluster.Commit, err error) {
	took := p.now().Sub(began)
	if err == nil {
		p.latency.Observe(took.Seconds())
	} else {
		p.failed.WithLabelValues(label(cluster.KindOf(err))).Inc()
	}
	p.spans.Span(ctx, Span{Name: spanOf(c), Began: began, Took: took, Err: err, Attrs: []slog.Attr{
		slog.String("command", c.Kind().String()), slog.Uint64("index", commit.Index), slog.Uint64("term", commit.Term),
		slog.Uint64("epoch", uint64(commit.Epoch)),
	}})
}

// label returns the metric label for a command's kind. Unknown kinds from a newer peer get no label of their own.
func label(k cluster.Kind) string {
	if name := k.String(); !strings.Contains(name, "(") {
		return name
	}
	return cluster.Internal.String()
}

// spanOf returns the name of the tracing span for proposing c.
func spanOf(c fsm.Command) string {
	switch c := c.(type) {
	case fsm.AddLearner, fsm.PromoteVoter, fsm.RemoveMember, fsm.UpdateMember:
		return SpanMembership
	case fsm.BumpEpoch:
		if c.Role == 0 {
			return SpanLeaderChange
		}
	}
	return SpanPropose
}

// Describe implements prometheus.Collector.
func (p *Proposals) Describe(out chan<- *prometheus.Desc) {
	p.latency.Describe(out)
	p.failed.Describe(out)
}

// Collect implements prometheus.Collector.
func (p *Proposals) Collect(out chan<- prometheus.Metric) {
	p.latency.Collect(out)
	p.failed.Collect(out)
}
