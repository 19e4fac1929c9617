// This file adjusts a node's Raft timeouts and publishes its health, based on its own measurements and the leader's
// assessment of the other nodes.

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

// monitorInterval is how often the monitor runs. It equals the ping interval of an idle Raft follower,
// so that the process wakes up only once for both.
const monitorInterval = idlePing

// monitor watches this node's health. It adapts the Raft timers, publishes a summary of the node's health, and runs the
// disk probe and the watchdog. No other component of the node refers to the monitor.
type monitor struct {
	cfg        *Config
	life       *lifecycle
	replica    *replica
	lib        *library
	leadership *leadership
	contact    *contact
	conditions *conditionBoard
	probe      diskProbe

	// Only run's goroutine uses the remaining fields.
	history               adaptive.History
	notice                adaptive.Notice
	probeStall            stall
	disk, postgres, links vitals.Series
	loss                  vitals.LossSeries
	leadingSince          time.Time       // zero while this node does not lead
	installed             adaptive.Timers // the timeouts currently set in the Raft library and its transport
}

func newMonitor(c *contact) *monitor {
	m := &monitor{
		cfg: c.cfg, life: c.life, replica: c.replica, lib: c.lib, leadership: c.leadership, contact: c,
		conditions: c.conditions, installed: c.cfg.Timers.adaptable(),
	}
	m.probeStall.timer = &m.probe.running
	return m
}

func (m *monitor) start() {
	if m.cfg.ProbeDisk != nil {
		m.life.diskLoops.Go(func() { m.probe.run(m.replica) })
	}
	m.life.loops.Go(m.run)
	m.life.loops.Go(newWatchdog(m.leadership).run)
}

// run re-evaluates the node's health on every tick and after every change of the view, until the node is closed.
func (m *monitor) run() {
	changed, unsubscribe := m.life.changes.Subscribe()
	defer unsubscribe()
	tick := tasks.NewTicker(monitorInterval)
	defer tick.Stop()
	for ticks := 0; ; {
		m.update()
		select {
		case <-m.life.running.Done():
			return
		case <-changed:
		case <-tick.C:
			if ticks++; ticks%int(vitals.Interval/monitorInterval) == 0 {
				m.sample()
			}
		}
	}
}

// sample adds the current value of each latency, and of the packet loss, to its series.
func (m *monitor) sample() {
	report := m.contact.report()
	m.disk.Add(max(m.probe.result().Took, m.probeStall.total))
	m.postgres.Add(report.PGLatency)
	m.links.Add(report.PeerLatency)
	m.loss.Add(m.leastPacketLoss())
}

// lossMeter is an optional interface of Config.Control. It reports how many packets are lost between this node and
// another.
type lossMeter interface {
	PacketLoss(fsm.NodeID) (share float64, known bool)
}

// leastPacketLoss returns the share of lost packets on the best link to another voter.
func (m *monitor) leastPacketLoss() (least float64, known bool) {
	meter, measures := m.cfg.Control.(lossMeter)
	if !measures {
		return 0, false
	}
	for _, member := range m.replica.view().Members {
		if member.Role != fsm.Voter {
			continue
		}
		if share, counted := meter.PacketLoss(member.Node); counted && (!known || share < least) {
			least, known = share, true
		}
	}
	return least, known
}

// update evaluates the measurements, applies the resulting Raft timeouts and publishes a new summary of the node's
// health.
func (m *monitor) update() {
	now := m.cfg.Now()
	before := m.conditions.current()
	configured := m.cfg.Timers.adaptable()
	probed := m.probe.result()

	trouble := adaptive.Trouble{Sync: m.disk.Typical()}
	confirmed := m.contact.confirmedAt()
	m.history.Observe(adaptive.Observation{
		Now: now, Term: m.lib.term(), AppliedTerm: m.replica.view().Term, Confirmed: confirmed, OwnsRole: m.contact.ownsRole(),
		Overdue: now.Sub(confirmed) > adaptive.Adapt(configured, trouble).Confirmation+m.relayGrace(),
	})
	measured := vitals.Vitals{Disk: m.disk.Range(), Postgres: m.postgres.Range(), Links: m.links.Range(), Loss: m.loss.Loss()}
	own := reports.Measurements{Vitals: measured, Lapses: m.history.Lapses()}
	m.assessIfLeading(own, now)
	fleet := m.contact.assessment(now)
	trouble.FailedElections = m.history.FailedElections()
	trouble.Lapses = m.notice.Lapses(fleet.Lapses, !m.leadingSince.IsZero(), now, confirmed)
	if trouble.FailedElections > 0 {
		// Use the latest probe if it is slower, because the smoothed latency lags behind a disk that has just become slow.
		trouble.Sync = max(trouble.Sync, probed.Took)
	}

	timers := adaptive.Adapt(configured, trouble)
	m.install(timers)
	after := m.conditions.publish(conditions{
		measurements: own,
		timers:       timers,
		trouble:      trouble,
		grace:        timers.Confirmation + m.relayGrace() - cluster.ConfirmationBound,
		disk:         before.disk.Next(probed, m.probeStall.check(now, 2*monitorInterval)),
		sick:         fleet.Sick,
	})
	if after.public != before.public {
		m.logChanges(before, after)
		m.life.changes.Notify()
	}
}

// relayGrace returns how much longer than the leader a Raft follower may trust its view. A follower learns of a
// quorum confirmation up to one ping late, and that delay applies on both sides of a pause of the leader. Without
// the grace period, followers would lose their roles in a pause that is too short to affect the leader's.
func (m *monitor) relayGrace() time.Duration {
	if m.replica.view().Leader == m.cfg.Self.Node || !m.contact.ownsRole() {
		return 0
	}
	return 2 * cluster.PingInterval
}

// assessIfLeading re-evaluates the members' health if this node leads. A new leader keeps its predecessor's assessment
// until the followers have had time to report.
func (m *monitor) assessIfLeading(own reports.Measurements, now time.Time) {
	if !m.leadership.leads() {
		m.leadingSince = time.Time{}
		return
	}
	if m.leadingSince.IsZero() {
		m.leadingSince = now
	}
	if now.Sub(m.leadingSince) >= cluster.OwnerSilence {
		m.contact.assess(own, now)
	}
}

// install applies the Raft timeouts to the Raft library and the transport, if the timeouts have changed.
func (m *monitor) install(timers adaptive.Timers) {
	if m.lib.inLeaderState() {
		// The leader keeps the configured heartbeat timeout, which on a leader only sets the interval between heartbeats. A
		// Raft follower may not have lengthened its own timeout yet, and would start an election if heartbeats became rarer.
		timers.Heartbeat = m.cfg.Timers.HeartbeatTimeout
	}
	if timers == m.installed {
		return
	}
	m.installed = timers
	if err := m.lib.setTimers(timers); err != nil {
		m.cfg.Logger.Warn("the Raft timeouts could not be adjusted", "error", err)
	}
	if t, ok := m.cfg.Transport.(adaptiveTransport); ok {
		t.SetTimeouts(max(timers.Heartbeat, timers.Lease), timers.Election)
	}
}

// logChanges logs each condition of this node that has just begun or cleared.
func (m *monitor) logChanges(before, after *conditions) {
	log := func(was, is bool, why, begun, cleared string) {
		switch {
		case is && !was:
			m.cfg.Logger.Warn(begun, "why", why)
		case was && !is:
			m.cfg.Logger.Info(cleared)
		}
	}
	self := m.cfg.Self.Node
	log(before.disk.Faulty(), after.disk.Faulty(), after.public.DiskFault,
		"this daemon cannot store a vote", "this daemon's disk works again")
	log(before.sick.Node == self, after.sick.Node == self, after.public.Sickness,
		"this daemon is much slower than the others", "this daemon no longer counts as sick")
	log(before.trouble.Patient(), after.trouble.Patient(), after.public.Patience,
		"the consensus timers are longer than configured", "the consensus timers are as configured again")
}
