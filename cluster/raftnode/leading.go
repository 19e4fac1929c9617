// Leadership: this node leads a term only after the term's barrier is applied, and while the library agrees.

package raftnode

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/raftnode/internal/reports"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport/backoff"
	"github.com/forgeyard/forgeyard/transport/rafttransport"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// The library's notifications only wake leadLoop, which then reads the state. These intervals cover a missed one.
const (
	leadershipPoll   = 100 * time.Millisecond // while this node leads a term that is not established yet, or must transfer leadership
	leadershipReload = time.Second            // otherwise: Leadership reads the library's state itself
	handOverBackoff  = 2 * time.Second        // longest backoff between transfer attempts; the first is leadershipPoll
)

// Leadership implements cluster.Backend. It reads atomics only. Before the
// cluster is founded there is nothing to lead.
func (n *Node) Leadership() (cluster.Leadership, bool) {
	term, leads := n.established()
	if !leads || !n.replica.view().Initialised() {
		return cluster.Leadership{}, false
	}
	return cluster.Leadership{Term: term}, true
}

// established returns the term whose barrier has been applied here, and whether this node still leads it.
func (n *Node) established() (term uint64, leads bool) {
	term = n.readyTerm.Load()
	return term, term != 0 && n.life.active() && n.lib.leadsIn(term)
}

// Follows implements rafttransport.Engine.
func (c consensus) Follows(term uint64) bool {
	return c.n.lib.followsIn(term)
}

// RefusesPreVote implements rafttransport.Engine.
func (c consensus) RefusesPreVote(term uint64) bool {
	stored := c.n.replica.log.stableStored.Load()
	if stored == nil {
		return false
	}
	age, monitored := c.n.cfg.Now().Sub(*stored), c.n.monitored.Load()
	if monitored.condition.Patience != "" && c.n.replica.view().Feature < fsm.Feature8 {
		// An older build never waits long enough for a slow vote, and each vote for it postpones this node's campaign.
		return age < 3*monitored.timers.Heartbeat // the longest time until that campaign
	}
	return age < c.n.cfg.Timers.HeartbeatTimeout && c.n.lib.term() == term
}

// drainNotifications reads the library's leadership channel. The library sends each transition before it sets up the
// leader's state, and blocks if nobody reads.
func (n *Node) drainNotifications(transitions <-chan bool) {
	for {
		select {
		case <-n.life.running.Done():
			return
		case leads := <-transitions:
			if !leads {
				noteAppending(n.cfg.Transport, 0) // release held-back appends now; sent later, they would delay the followers' election
			}
			n.life.changes.Notify()
			n.turn()
		}
	}
}

// turn wakes leadLoop.
func (n *Node) turn() {
	select {
	case n.turned <- struct{}{}:
	default:
	}
}

// leadLoop waits for a barrier in each term that this node leads, because the library signals leadership before
// earlier entries are applied. If the node has failed, it transfers leadership instead.
func (n *Node) leadLoop() {
	again := time.NewTimer(leadershipPoll)
	defer again.Stop()
	refused := backoff.Pause{First: leadershipPoll, Limit: handOverBackoff}
	failed := n.life.healthy.Done()
	for {
		select {
		case <-n.life.running.Done():
			return
		case <-n.turned:
		case <-again.C:
		case <-failed:
			failed = nil
		}
		if n.life.closed() {
			return
		}
		term, pause := n.lib.term(), time.Duration(0)
		switch ready := n.readyTerm.Load(); {
		case !n.lib.leadsIn(term):
			refused.Reset()
			if ready != 0 && n.readyTerm.CompareAndSwap(ready, 0) {
				n.life.changes.Notify()
			}
		case n.life.failed():
			n.handOver()
			pause = refused.Next()
		case ready != term:
			n.establish(term)
		}
		again.Reset(cmp.Or(pause, n.leadershipPause()))
	}
}

func (n *Node) leadershipPause() time.Duration {
	if n.lib.isLeader() && (n.life.failed() || n.readyTerm.Load() != n.lib.term()) {
		return leadershipPoll
	}
	return tasks.Aligned(leadershipReload)
}

// establish waits for the barrier and then marks the term as ready. The wait has no timeout, because the state machine
// may need long. It ends if leadership is lost or the node fails.
func (n *Node) establish(term uint64) {
	if err := n.lib.await(n.life.healthy, n.lib.barrier); err != nil {
		n.cfg.Logger.Info("leadership not established", "term", term, "error", err)
		return
	}
	if !n.lib.leadsIn(term) {
		return
	}
	n.reports.Clear()
	n.readyTerm.Store(term)
	n.cfg.Logger.Info("leadership established", "term", term, "index", n.replica.view().Index)
	n.life.changes.Notify()
}

// handOver transfers leadership away from a node whose state machine has stopped or hangs. Such a node has a valid log
// but cannot act as leader. Without another voter it does nothing.
func (n *Node) handOver() {
	if !n.heir() {
		return
	}
	ctx, cancel := context.WithTimeout(n.life.running, n.monitored.Load().timers.Election)
	defer cancel()
	if err := n.transfer(ctx, n.transferTarget()); err != nil {
		n.cfg.Logger.Warn("leadership could not be handed over", "error", err)
	}
}

// StepDown implements cluster.Backend. Without another voter it does nothing.
func (n *Node) StepDown(ctx context.Context, reason string) error {
	if !n.lib.isLeader() {
		return cluster.ErrNotLeader
	}
	if !n.heir() {
		return nil
	}
	n.cfg.Logger.Info("stepping down", "reason", reason)
	ctx, cancel := bounded(ctx)
	defer cancel()
	return n.transfer(ctx, n.transferTarget())
}

// TransferTo hands leadership to one voter. Leader only.
func (n *Node) TransferTo(ctx context.Context, to fsm.NodeID) error {
	if !slices.Contains(n.Suffrage().Voters, to) { // the library does not check this
		return ErrConfigurationMoved.Because("node %s has no vote", to)
	}
	ctx, cancel := bounded(ctx)
	defer cancel()
	return n.transfer(ctx, to)
}

// transferTarget returns the most advanced voter that can work and is not sick. The library
// alone compares only the logs, which are equal in an idle fleet even if a disk hangs.
func (n *Node) transferTarget() fsm.NodeID {
	view := n.View()
	suitable := map[fsm.NodeID]bool{}
	for _, r := range n.reports.List() {
		member, _ := view.Member(r.Node)
		fresh := n.cfg.Now().Sub(r.Received) <= cluster.OwnerSilence
		suitable[r.Node] = fresh && r.Node != view.Condition.Sick && reports.CanWork(member, r.HealthReport)
	}
	voters := n.Suffrage().Voters
	peers := slices.DeleteFunc(n.cfg.Transport.Peers(), func(p rafttransport.Peer) bool {
		return !suitable[p.Node] || !slices.Contains(voters, p.Node)
	})
	if len(peers) == 0 {
		return fsm.NodeID{}
	}
	best := slices.MaxFunc(peers, func(a, b rafttransport.Peer) int { return cmp.Compare(a.MatchIndex, b.MatchIndex) })
	return best.Node
}

// heir reports whether there is another voter.
func (n *Node) heir() bool { return len(n.Suffrage().Voters) > 1 }

// transfer makes one leadership transfer request. The library cannot process the request while a log write hangs,
// so transfer then fails at once.
func (n *Node) transfer(ctx context.Context, target fsm.NodeID) error {
	now := n.cfg.Now()
	timeout := n.monitored.Load().timers.Election
	n.handoverTimeout.Store(int64(timeout))
	if max(n.replica.log.logWrite.lasts(now), n.replica.log.stableWrite.lasts(now)) > timeout {
		return ErrStoreStalled.Because("leadership cannot be handed over")
	}
	return n.lib.transferLeadership(ctx, target)
}

// Confirmed implements cluster.Backend. On the leader, a majority's acknowledgement counts only once the entries
// committed by then are applied. If an apply hangs, followers still acknowledge, but the view that guards read is
// stale.
func (n *Node) Confirmed() time.Time {
	if !n.life.active() {
		return time.Time{}
	}
	if v := n.life.observed.Load(); v != nil {
		return v.Confirmed
	}
	if l, leads := n.Leadership(); leads {
		at := n.cfg.Now()
		if voters := n.Suffrage().Voters; len(voters) != 1 || voters[0] != n.cfg.Self.Node { // a sole voter is its own majority
			at = n.cfg.Transport.Confirmed(l.Term, voters)
		}
		// Only this leader commits in its term, so its current commit index covers everything committed at that time.
		n.confirmed.answered(answer{at: at, index: n.lib.commitIndex()}, n.replica.machine.passed.Load())
	}
	return n.confirmed.at()
}

// Peers implements cluster.Backend.
func (n *Node) Peers() []cluster.Peer {
	if _, leads := n.Leadership(); !leads {
		return nil
	}
	var out []cluster.Peer
	for _, p := range n.cfg.Transport.Peers() {
		out = append(out, cluster.Peer{Node: p.Node, MatchIndex: p.MatchIndex, LastContact: p.LastContact})
	}
	return out
}

// CommitIndex is the last entry that this node knows to be committed.
func (n *Node) CommitIndex() uint64 { return n.lib.commitIndex() }

// handoverLimit is far longer than a healthy transfer, which takes at most one election timeout for the target to
// catch up and one for its election.
func (n *Node) handoverLimit() time.Duration {
	return max(10*n.cfg.Timers.ElectionTimeout, 4*time.Duration(n.handoverTimeout.Load()))
}
