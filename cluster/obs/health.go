// This file exports the metrics of the quorum, maintenance, actors and the reconciler's findings, which it reads at each scrape.

package obs

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cluster/reconcile"
	"github.com/forgeyard/forgeyard/fsm"
)

// Observer is the part of a health.Observer that NewHealth uses. Neither method blocks.
type Observer interface {
	Local() health.Input
	LeaderChanges() uint64
}

type healthCollector struct {
	observer Observer

	quorum, configured, healthy, tolerance, changes, maintenance, postgres *prometheus.Desc
}

// NewHealth returns a Prometheus collector for the cluster's health. It uses only this node's own knowledge,
// and queries no other node. It omits the number of healthy voters when this node cannot determine it.
func NewHealth(o Observer) prometheus.Collector {
	return &healthCollector{
		observer:    o,
		quorum:      desc("cluster_quorum_health", "The health of the quorum as this node sees it: 1 for the current state, 0 for the others.", "state"),
		configured:  desc("quorum_voters_configured", "Voters of the committed configuration."),
		healthy:     desc("quorum_voters_healthy", "Voters in contact and caught up; missing where this node cannot tell."),
		tolerance:   desc("quorum_failure_tolerance", "Healthy voters that may still fail; missing where this node cannot tell."),
		changes:     desc("raft_leader_changes_total", "Changes of the leader that this process saw since its start."),
		maintenance: desc("maintenance_active", "The cluster's maintenance state: 1 for the current state, 0 for the others.", "scope"),
		postgres:    desc("pg_up", "Whether this process could write to PostgreSQL at its last probe."),
	}
}

// Describe implements prometheus.Collector.
func (c *healthCollector) Describe(out chan<- *prometheus.Desc) {
	described(out, c.quorum, c.configured, c.healthy, c.tolerance, c.changes, c.maintenance, c.postgres)
}

// Collect implements prometheus.Collector.
func (c *healthCollector) Collect(out chan<- prometheus.Metric) {
	in := c.observer.Local()
	s, status := scrape(out), health.Build(in)
	q := status.Quorum
	stateset(s, c.quorum, q.Health, health.QuorumHealthy, health.QuorumDegraded, health.QuorumLost, health.QuorumUnknown)
	s.gauge(c.configured, float64(q.VotersTotal))
	if q.VotersHealthy >= 0 {
		s.gauge(c.healthy, float64(q.VotersHealthy))
	}
	if q.CanLose >= 0 {
		tolerance := q.CanLose
		if q.Drained > 0 { // A drained voter keeps its vote, so it raises no alert while it runs.
			tolerance = max(0, q.VotersHealthy-q.Needed)
		}
		s.gauge(c.tolerance, float64(tolerance))
	}
	s.counter(c.changes, float64(c.observer.LeaderChanges()))
	for m := fsm.Normal; m <= fsm.FullMaintenance; m++ {
		s.flag(c.maintenance, in.View.Maintenance == m, m.String())
	}
	s.flag(c.postgres, in.Own.PGWritable)
}

// ActorSample holds the metrics of one role's actors. Role is empty for actors that belong to no role.
type ActorSample struct {
	Role     string
	Depth    int64 // queued messages
	Restarts int   // the restarts of the actors and loops that exist now
	Failing  int   // loops, services and workers that keep failing
}

type actorCollector struct {
	read                     func() []ActorSample
	depth, restarts, failing *prometheus.Desc
}

// NewActors returns a collector of the actors' mailbox depths and restarts, summed by role.
func NewActors(read func() []ActorSample) prometheus.Collector {
	return &actorCollector{
		read:     read,
		depth:    desc("actor_mailbox_depth", "Messages queued at the actors of a role; the role is empty for the supervisors.", "role"),
		restarts: desc("actor_restarts", "Restarts of a role's currently running actors and loops.", "role"),
		failing:  desc("actor_failing", "Loops and workers of a role that keep failing or are stalled; the role is empty for services.", "role"),
	}
}

// Describe implements prometheus.Collector.
func (c *actorCollector) Describe(out chan<- *prometheus.Desc) {
	described(out, c.depth, c.restarts, c.failing)
}

// Collect implements prometheus.Collector.
func (c *actorCollector) Collect(out chan<- prometheus.Metric) {
	sums := map[string]ActorSample{}
	for _, a := range c.read() {
		sum := sums[a.Role]
		sums[a.Role] = ActorSample{Role: a.Role, Depth: sum.Depth + a.Depth, Restarts: sum.Restarts + a.Restarts, Failing: sum.Failing + a.Failing}
	}
	for role, sum := range sums {
		scrape(out).gauge(c.depth, float64(sum.Depth), role)
		scrape(out).gauge(c.restarts, float64(sum.Restarts), role)
		scrape(out).gauge(c.failing, float64(sum.Failing), role)
	}
}

type findingsCollector struct {
	last     func() (reconcile.Report, bool)
	findings *prometheus.Desc
	swept    *prometheus.Desc
}

// NewFindings returns a collector of the problems that this process's reconciler found in its last run.
func NewFindings(last func() (reconcile.Report, bool)) prometheus.Collector {
	return &findingsCollector{
		last:     last,
		findings: desc("reconcile_findings", "Confirmed problems that the last consistency checks found, by check; reported by the leader.", "check"),
		swept:    desc("reconcile_last_sweep_timestamp_seconds", "When this process last finished its consistency checks."),
	}
}

// Describe implements prometheus.Collector.
func (c *findingsCollector) Describe(out chan<- *prometheus.Desc) {
	described(out, c.findings, c.swept)
}

// Collect implements prometheus.Collector.
func (c *findingsCollector) Collect(out chan<- prometheus.Metric) {
	report, ok := c.last()
	if !ok {
		return
	}
	count := map[reconcile.Check]int{}
	for _, f := range report.Findings {
		if f.Confirmed {
			count[f.Check]++
		}
	}
	for _, check := range reconcile.Checks() {
		scrape(out).gauge(c.findings, float64(count[check]), string(check))
	}
	scrape(out).gauge(c.swept, float64(report.At.UnixMilli())/1000)
}
