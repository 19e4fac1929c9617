// This file establishes this node's leadership after an election, and transfers it to another voter.

package raftnode

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/raftnode/internal/reports"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport/backoff"
	"github.com/forgeyard/forgeyard/transport/rafttransport"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// These intervals drive the leadership loop. The loop reads the Raft library's state whenever the
// library signals a change, and also polls in case it misses a signal.
const (
	// leadershipPoll is the polling interval after this node has won a Raft election, until it has established its leadership.
	leadershipPoll = 100 * time.Millisecond
	// leadershipIdlePoll is the polling interval on a follower or an established leader. It can be long,
	// because leadership.established reads the Raft library's current state and does not depend on polling.
	leadershipIdlePoll = time.Second
	// maxTransferBackoff is the longest pause between a failed node's attempts to transfer leadership.
	maxTransferBackoff = 2 * time.Second
)

// leadership tracks whether this node may act as the leader. The Raft library reports leadership as soon as an
// election is won, but entries of earlier terms may not be applied yet. So the node first waits for a Raft barrier.
type leadership struct {
	cfg        *Config
	life       *lifecycle
	replica    *replica
	lib        *library
	conditions *conditionBoard
	reports    *reports.Store

	// state is the current phase of leadership. Only the method run writes it.
	state atomic.Pointer[leadershipState]
	// changed wakes the run method when the Raft library reports a change of leadership.
	changed chan struct{}
	// transferTimeout is the election timeout, in nanoseconds, that applied when the last transfer began.
	transferTimeout atomic.Int64
}

func newLeadership(r *replica, lib *library, conditions *conditionBoard, members *reports.Store) *leadership {
	l := &leadership{cfg: r.cfg, life: r.life, replica: r, lib: lib, conditions: conditions, reports: members, changed: make(chan struct{}, 1)}
	l.state.Store(&leadershipState{phase: following})
	return l
}

func (l *leadership) start() {
	l.life.loops.Go(l.relayTransitions)
	l.life.loops.Go(l.run)
}

// established reports whether this node is the leader and has applied all log entries from earlier
// terms. It also returns the term. It does not block.
func (l *leadership) established() (term uint64, leads bool) {
	s := l.state.Load()
	return s.term, s.phase == leading && l.life.active() && l.lib.leadsIn(s.term)
}

// current reports whether this node is ready to act as the leader. It must have won the election and
// applied all earlier log entries, and the cluster must be initialised.
func (l *leadership) current() (cluster.Leadership, bool) {
	term, leads := l.established()
	if !leads || !l.replica.view().Initialised() {
		return cluster.Leadership{}, false
	}
	return cluster.Leadership{Term: term}, true
}

// leads reports whether this node leads a cluster that has been initialised by InitCluster.
func (l *leadership) leads() bool {
	_, leads := l.current()
	return leads
}

// verify returns nil once a majority has confirmed this leader and every committed entry has been applied.
func (l *leadership) verify(ctx context.Context) error {
	if err := l.life.usable(); err != nil {
		return err
	}
	if !l.leads() {
		if _, known := l.lib.leader(); !known {
			return cluster.ErrNoQuorum.Because("no leader is known to this node")
		}
		return cluster.ErrNotLeader
	}
	ctx, cancel := withDefaultTimeout(ctx)
	defer cancel()
	if err := l.lib.verifyLeadership(ctx); err != nil {
		return cluster.ErrNoQuorum.Wrap(err, "leadership could not be confirmed with a majority")
	}
	return nil
}

// relayTransitions turns the library's leadership notifications into wake-ups. It has its own goroutine because run can
// block, and the library blocks if its notifications are not read.
func (l *leadership) relayTransitions() {
	for {
		select {
		case <-l.life.running.Done():
			return
		case elected := <-l.lib.transitions:
			if !elected {
				// This node has lost leadership, so tell the transport to send any held-back AppendEntries requests
				// now. Arriving later, they would postpone the next election.
				noteAppending(l.cfg.Transport, 0)
			}
			l.life.changes.Notify()
			wake(l.changed)
		}
	}
}

// run drives this node's leadership state machine until the node is closed.
func (l *leadership) run() {
	poll := time.NewTimer(leadershipPoll)
	defer poll.Stop()
	retry := backoff.Pause{First: leadershipPoll, Limit: maxTransferBackoff}
	unhealthy := l.life.healthy.Done()
	for {
		select {
		case <-l.life.running.Done():
		case <-l.changed:
		case <-poll.C:
		case <-unhealthy:
			unhealthy = nil // Stop selecting on this channel. It is closed now, and would wake the loop forever.
		}
		if l.life.closed() {
			return
		}

		facts := l.facts()
		state := l.advance(facts)
		var pause time.Duration
		switch {
		case !facts.raftLeader:
			retry.Reset()
		case state.phase == failed:
			l.resign()
			pause = retry.Next()
		case state.phase == establishing:
			l.establish(state.term)
		}
		poll.Reset(cmp.Or(pause, l.pollInterval()))
	}
}

func (l *leadership) facts() leadershipFacts {
	term := l.lib.term()
	return leadershipFacts{term: term, raftLeader: l.lib.leadsIn(term), failed: l.life.failed()}
}

// advance makes one transition and returns the new state. It notifies subscribers when leading begins or stops.
func (l *leadership) advance(facts leadershipFacts) leadershipState {
	before := *l.state.Load()
	after := before.next(facts)
	if after == before {
		return after
	}
	if after.phase == leading {
		l.reports.Clear() // Discard the health reports that were received in an earlier term.
	}
	l.state.Store(&after)
	if after.phase == leading {
		l.cfg.Logger.Info("leadership established", "term", after.term, "index", l.replica.view().Index)
	}
	if before.phase == leading || after.phase == leading {
		l.life.changes.Notify()
	}
	return after
}

func (l *leadership) pollInterval() time.Duration {
	if l.lib.inLeaderState() && *l.state.Load() != (leadershipState{leading, l.lib.term()}) {
		return leadershipPoll
	}
	return tasks.Aligned(leadershipIdlePoll)
}

// establish waits until a Raft barrier shows that all earlier entries are applied, and then lets this node act as the
// leader. The wait has no timeout, because the state machine may have many entries to apply. It is aborted if
// leadership is lost or the node fails.
func (l *leadership) establish(term uint64) {
	if err := l.lib.await(l.life.healthy, l.lib.barrier); err != nil {
		l.cfg.Logger.Info("this node won the election but could not establish its leadership", "term", term, "error", err)
		return
	}
	facts := l.facts()
	facts.barrierApplied = true
	l.advance(facts)
}

// resign transfers leadership away from a node whose state machine has stopped or hangs. Such a node
// can still win elections, because its log is valid. If there is no other voter, resign does nothing.
func (l *leadership) resign() {
	if !l.hasOtherVoter() {
		return
	}
	ctx, cancel := context.WithTimeout(l.life.running, l.conditions.current().timers.Election)
	defer cancel()
	if err := l.transfer(ctx, l.transferTarget()); err != nil {
		l.cfg.Logger.Warn("leadership could not be handed over", "error", err)
	}
}

// stepDown transfers leadership to the most suitable other voter. If there is no other voter, it does nothing.
func (l *leadership) stepDown(ctx context.Context, reason string) error {
	if !l.lib.inLeaderState() {
		return cluster.ErrNotLeader
	}
	if !l.hasOtherVoter() {
		return nil
	}
	l.cfg.Logger.Info("stepping down", "reason", reason)
	return l.transfer(ctx, l.transferTarget())
}

// transferTo transfers leadership to the given voter.
func (l *leadership) transferTo(ctx context.Context, target fsm.NodeID) error {
	if !slices.Contains(l.lib.suffrage().Voters, target) {
		return ErrConfigurationMoved.Because("node %s is not a voter", target)
	}
	return l.transfer(ctx, target)
}

func (l *leadership) hasOtherVoter() bool { return len(l.lib.suffrage().Voters) > 1 }

// transferTarget returns the voter with the longest log among those that are healthy enough to lead. If there is none, it returns zero, and the Raft
// library chooses. That is only a fallback, because the library ignores health: in an idle fleet, even a node with a hung disk has a complete log.
func (l *leadership) transferTarget() fsm.NodeID {
	view, sick := l.replica.view(), l.conditions.current().sick.Node
	suitable := map[fsm.NodeID]bool{}
	for _, r := range l.reports.List() {
		member, _ := view.Member(r.Node)
		fresh := l.cfg.Now().Sub(r.Received) <= cluster.OwnerSilence
		suitable[r.Node] = fresh && r.Node != sick && reports.CanWork(member, r.HealthReport)
	}
	voters := l.lib.suffrage().Voters
	peers := slices.DeleteFunc(l.cfg.Transport.Peers(), func(p rafttransport.Peer) bool {
		return !suitable[p.Node] || !slices.Contains(voters, p.Node)
	})
	if len(peers) == 0 {
		return fsm.NodeID{}
	}
	return slices.MaxFunc(peers, func(a, b rafttransport.Peer) int { return cmp.Compare(a.MatchIndex, b.MatchIndex) }).Node
}

// transfer makes one attempt to transfer leadership. It fails immediately while a write hangs, because the library
// could not process the request.
func (l *leadership) transfer(ctx context.Context, target fsm.NodeID) error {
	now, log := l.cfg.Now(), l.replica.log
	timeout := l.conditions.current().timers.Election
	l.transferTimeout.Store(int64(timeout))
	if max(log.logWrite.elapsed(now), log.stableWrite.elapsed(now)) > timeout {
		return ErrStoreStalled.Because("leadership cannot be handed over")
	}
	ctx, cancel := withDefaultTimeout(ctx)
	defer cancel()
	return l.lib.transferLeadership(ctx, target)
}

// transferLimit returns the time after which a leadership transfer counts as stuck. A healthy transfer is far
// quicker: it takes at most one election timeout for the target to catch up, and one more for the election.
func (l *leadership) transferLimit() time.Duration {
	return max(10*l.cfg.Timers.ElectionTimeout, 4*time.Duration(l.transferTimeout.Load()))
}

// peers returns the replication progress of the other members, or nil if this node does not lead.
func (l *leadership) peers() []cluster.Peer {
	if !l.leads() {
		return nil
	}
	var peers []cluster.Peer
	for _, p := range l.cfg.Transport.Peers() {
		peers = append(peers, cluster.Peer{Node: p.Node, MatchIndex: p.MatchIndex, LastContact: p.LastContact})
	}
	return peers
}
