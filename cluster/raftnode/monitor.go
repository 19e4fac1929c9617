// The monitor turns this node's measurements, and what the leader knows of the fleet, into its timers and its condition.

package raftnode

import (
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/raftnode/internal/adaptive"
	"github.com/forgeyard/forgeyard/cluster/raftnode/internal/reports"
	"github.com/forgeyard/forgeyard/cluster/raftnode/internal/vitals"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// monitorInterval equals the interval of an idle follower's pings, so that one wake-up serves both.
const monitorInterval = idlePing

// monitorResult is what the monitor publishes for other goroutines. It is immutable.
type monitorResult struct {
	measurements reports.Measurements
	timers       adaptive.Timers
	condition    cluster.Condition
}

// monitor is the state of monitorLoop.
type monitor struct {
	node                  *Node
	history               adaptive.History
	notice                adaptive.Notice
	probe                 stall
	disk, postgres, links vitals.Series
	leadingSince          time.Time       // zero while this node does not lead
	installed             adaptive.Timers // what the library and the transport were last given
}

func (n *Node) monitorLoop() {
	changed, unsubscribe := n.life.changes.Subscribe()
	defer unsubscribe()
	tick := tasks.NewTicker(monitorInterval)
	defer tick.Stop()
	m := monitor{node: n, probe: stall{timer: &n.probe.running}, installed: n.cfg.Timers.adaptable()}
	for ticks := 0; ; {
		m.update()
		select {
		case <-n.life.running.Done():
			return
		case <-changed:
		case <-tick.C:
			if ticks++; ticks%int(vitals.Interval/monitorInterval) == 0 {
				m.sample()
			}
		}
	}
}

func (m *monitor) sample() {
	report := m.node.contact.report()
	m.disk.Add(max(m.node.probe.result().Took, m.probe.total))
	m.postgres.Add(report.PGLatency)
	m.links.Add(report.PeerLatency)
}

func (m *monitor) update() {
	n := m.node
	now := n.cfg.Now()
	before := n.monitored.Load()
	configured := n.cfg.Timers.adaptable()
	probed := n.probe.result()

	trouble := adaptive.Trouble{Sync: m.disk.Typical()}
	confirmed := n.Confirmed()
	m.history.Observe(adaptive.Observation{
		Now: now, Term: n.lib.term(), AppliedTerm: n.replica.view().Term, Confirmed: confirmed, OwnsRole: n.contact.ownsRole(),
		Overdue: now.Sub(confirmed) > adaptive.Adapt(configured, trouble).Confirmation+m.relayGrace(),
	})
	own := reports.Measurements{
		Vitals: vitals.Vitals{Disk: m.disk.Range(), Postgres: m.postgres.Range(), Links: m.links.Range()},
		Lapses: m.history.Lapses(),
	}
	m.assessIfLeading(own, now)
	fleet := n.contact.assessment(now)
	trouble.FailedElections = m.history.FailedElections()
	trouble.Lapses = m.notice.Lapses(fleet.Lapses, !m.leadingSince.IsZero(), now, confirmed)
	if trouble.FailedElections > 0 { // the disk may have become slow just now
		trouble.Sync = max(trouble.Sync, probed.Took)
	}

	timers := adaptive.Adapt(configured, trouble)
	m.install(timers)
	condition := cluster.Condition{
		Grace:     timers.Confirmation + m.relayGrace() - cluster.ConfirmationBound,
		Patience:  adaptive.Describe(trouble, timers),
		DiskFault: vitals.DiskFault(probed, m.probe.look(now, 2*monitorInterval), before.condition.DiskFault != ""),
		Sick:      fleet.Sick.Node,
		Sickness:  fleet.Sick.Reason,
	}
	n.monitored.Store(&monitorResult{measurements: own, timers: timers, condition: condition})
	if condition != before.condition {
		m.logChange(before.condition, condition)
		n.life.changes.Notify()
	}
}

// relayGrace lets the roles of a follower survive the same pause of the leader as the leader's own roles do. A
// follower learns of each confirmation up to one ping late, both before and after the pause.
func (m *monitor) relayGrace() time.Duration {
	if m.node.replica.view().Leader == m.node.cfg.Self.Node || !m.node.contact.ownsRole() {
		return 0
	}
	return 2 * cluster.PingInterval
}

// assessIfLeading renews the assessment. A new leader keeps its predecessor's until the followers have had time to report.
func (m *monitor) assessIfLeading(own reports.Measurements, now time.Time) {
	n := m.node
	view := n.replica.view()
	if _, leads := n.Leadership(); !leads || view.Feature < fsm.Feature8 {
		m.leadingSince = time.Time{}
		return
	}
	if m.leadingSince.IsZero() {
		m.leadingSince = now
	}
	if now.Sub(m.leadingSince) < cluster.OwnerSilence {
		return
	}
	n.contact.assess(own, now)
}

func (m *monitor) install(timers adaptive.Timers) {
	n := m.node
	if n.lib.isLeader() {
		// A leader uses this timeout only to space its heartbeats, and a follower may not be patient yet.
		timers.Heartbeat = n.cfg.Timers.HeartbeatTimeout
	}
	if timers == m.installed {
		return
	}
	m.installed = timers
	if err := n.lib.setTimers(timers); err != nil {
		n.cfg.Logger.Warn("the consensus timers were not adapted", "error", err)
	}
	if t, ok := n.cfg.Transport.(adaptiveTransport); ok {
		t.SetTimeouts(max(timers.Heartbeat, timers.Lease), timers.Election)
	}
}

func (m *monitor) logChange(before, after cluster.Condition) {
	log := m.node.cfg.Logger
	report := func(was, is, begins, ends string) {
		switch {
		case was == "" && is != "":
			log.Warn(begins, "why", is)
		case was != "" && is == "":
			log.Info(ends)
		}
	}
	self := m.node.cfg.Self.Node
	report(before.DiskFault, after.DiskFault, "this daemon cannot store a vote", "this daemon's disk works again")
	report(before.SicknessOf(self), after.SicknessOf(self), "this daemon is much slower than the others", "this daemon no longer counts as sick")
	report(before.Patience, after.Patience, "the consensus timers are longer than configured", "the consensus timers are as configured again")
}
