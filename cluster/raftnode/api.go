// This file contains the exported methods of a running Node. Each of them delegates to one of the node's parts.

package raftnode

import (
	"context"
	"fmt"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/fsm"
)

// Self implements [cluster.Backend].
func (n *Node) Self() cluster.Identity { return n.cfg.Self }

func (n *Node) String() string { return fmt.Sprintf("raft node %s", n.cfg.Self.Node) }

// Failure returns this node's fatal error, or nil if there has been none. After such an error, the node no longer leads or confirms its view.
func (n *Node) Failure() error {
	if e := n.life.failure.Load(); e != nil {
		return e
	}
	return nil
}

// Fresh reports whether this node belongs to no cluster yet. Such a node has no log entry and no snapshot, and must
// either be bootstrapped or join a cluster.
func (n *Node) Fresh() bool {
	return n.lib.lastIndex() == 0 && !n.replica.view().Initialised()
}

// View implements [cluster.Backend].
func (n *Node) View() cluster.View {
	if v := n.life.observed.Load(); v != nil {
		return *v
	}
	v := cluster.View{Confirmed: n.Confirmed(), RaftTerm: n.lib.term(), Condition: n.conditions.current().public}
	v.View = n.replica.view()
	v.KnownLeader, _ = n.lib.leader()
	return v
}

// LinearizableView implements [cluster.Backend]. It proves leadership with a round trip to a majority, and then waits
// until every entry that was committed before the call has been applied.
func (n *Node) LinearizableView(ctx context.Context) (cluster.View, error) {
	if err := n.leadership.verify(ctx); err != nil {
		return cluster.View{}, err
	}
	return n.View(), nil
}

// Changes implements [cluster.Backend]. A change of leadership also sends a notification.
func (n *Node) Changes() (<-chan struct{}, func()) { return n.life.changes.Subscribe() }

// Observe makes v this node's view. From then on the node proposes nothing. It is meant for an observer, a member that
// fetches views from the leader because it does not receive the Raft log.
func (n *Node) Observe(v cluster.View) { n.life.observe(v) }

// Confirmed implements [cluster.Backend].
func (n *Node) Confirmed() time.Time { return n.contact.confirmedAt() }

// Propose implements [cluster.Backend]. It retries through the current leader until ctx expires.
func (n *Node) Propose(ctx context.Context, p fsm.Proposal) (commit cluster.Commit, err error) {
	return n.proposer.propose(ctx, p)
}

// Leadership implements [cluster.Backend]. It does not block. No node leads until the cluster has been initialised by InitCluster.
func (n *Node) Leadership() (cluster.Leadership, bool) { return n.leadership.current() }

// StepDown implements [cluster.Backend]. If there is no other voter, it does nothing.
func (n *Node) StepDown(ctx context.Context, reason string) error {
	return n.leadership.stepDown(ctx, reason)
}

// TransferTo transfers leadership to the given voter. This node must be the leader.
func (n *Node) TransferTo(ctx context.Context, to fsm.NodeID) error {
	return n.leadership.transferTo(ctx, to)
}

// Peers implements [cluster.Backend].
func (n *Node) Peers() []cluster.Peer { return n.leadership.peers() }

// SetReporter implements [cluster.Backend].
func (n *Node) SetReporter(f func() cluster.HealthReport) { n.contact.reporter.Store(&f) }

// Reports implements [cluster.Backend].
func (n *Node) Reports() []cluster.NodeReport { return n.contact.allReports() }

// Suffrage returns the voters and nonvoters of the newest Raft configuration in this node's log. It does not block.
func (n *Node) Suffrage() Suffrage { return n.lib.suffrage() }

// CommittedSuffrage returns the newest Raft membership that this node knows to be committed, or an
// empty one if it knows none. The log may hold a newer membership.
func (n *Node) CommittedSuffrage() Suffrage { return n.membership.committed() }

// AddNonvoter lets an admitted member receive the log. This node must be the leader. If the log already lists the
// member, AddNonvoter waits until that entry is committed. It returns a MembershipConflict error if the configuration
// changes concurrently or is not yet known.
func (n *Node) AddNonvoter(ctx context.Context, node fsm.NodeID) error {
	return n.membership.addNonvoter(ctx, node)
}

// AddVoter gives a vote to a promoted member, which must already be a nonvoter. This node must be the leader.
func (n *Node) AddVoter(ctx context.Context, node fsm.NodeID) error {
	return n.membership.addVoter(ctx, node)
}

// RemoveServer removes a node from the Raft configuration, even if that node is unreachable. The caller removes the member entry
// afterwards. Only the leader may call it, and it cannot remove itself. If the removal is already in the log, RemoveServer waits
// until it is committed. It returns a MembershipConflict error if a remaining voter has not stored the previous configuration change.
func (n *Node) RemoveServer(ctx context.Context, node fsm.NodeID) error {
	return n.membership.removeServer(ctx, node)
}

// Settled returns nil if it is safe to change Raft's membership now. Every voter must have stored the previous
// change, because two overlapping changes could create two majorities. Otherwise Settled returns a MembershipConflict
// error that names the voter. It also does so for a voter that has not yet replied to this leader.
func (n *Node) Settled() error { return n.membership.settled(fsm.NodeID{}) }

// SettledWithout is like Settled, but for the removal of a node. It ignores that node and other voters that are leaving.
func (n *Node) SettledWithout(leaving fsm.NodeID) error { return n.membership.settled(leaving) }

// State returns a copy of the newest committed state. It is empty on an observer.
func (n *Node) State() *fsm.State { return n.replica.machine.shared.Load().Clone() }

// Opened returns the Raft term and log position that were on disk when this process opened the store.
func (n *Node) Opened() model.Position {
	return model.Position{Term: n.replica.store.Found.Term, Index: n.replica.store.Found.Held()}
}

// Durable returns a Raft term and log index that are synced to disk. After a crash, the node restarts at this position or a later one.
func (n *Node) Durable() model.Position {
	return model.Position{Term: n.lib.term(), Index: n.replica.view().Index}
}

// LastIndex returns the index of the newest entry in this node's log.
func (n *Node) LastIndex() uint64 { return n.lib.lastIndex() }

// CommitIndex returns the index of the last entry that this node knows to be committed.
func (n *Node) CommitIndex() uint64 { return n.lib.commitIndex() }

// SnapshotFailures returns how many snapshots this process has failed to take or to install.
func (n *Node) SnapshotFailures() uint64 { return n.replica.snapshotFailures.Load() }
