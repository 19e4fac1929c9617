// Package raftnode is the distributed coordination engine: cluster.Backend on hashicorp/raft.
package raftnode

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/raftnode/early"
	"github.com/forgeyard/forgeyard/cluster/raftnode/internal/reports"
	"github.com/forgeyard/forgeyard/cluster/raftnode/internal/storage"
	"github.com/forgeyard/forgeyard/fsm"
)

// Node is one member's engine. All methods are safe for concurrent use.
type Node struct {
	cfg        Config
	lib        *library
	life       *lifecycle
	replica    *replica
	leadership *leadership
	membership *membership
	proposer   *proposer
	contact    *contact
	conditions *conditionBoard

	reports reports.Store

	early *early.Watch // nil: elections wait for the timers

	closing sync.Once
	closed  error
}

var _ cluster.Backend = (*Node)(nil)

// Open starts the engine. If the store fails a check, Open returns a StorageFailure with a specific code and changes
// no file. A node with no state and no Bootstrap waits to be added; it never founds a cluster by itself.
func Open(cfg Config) (*Node, error) {
	if err := cfg.setDefaults(); err != nil {
		return nil, err
	}
	st, err := openStore(cfg)
	if err != nil {
		return nil, err
	}
	n := &Node{
		cfg: cfg,
	}
	n.reports.Clear()
	n.life = newLifecycle(&n.cfg)
	if err := n.start(st); err != nil {
		n.life.stop()
		n.life.loops.Wait()
		return nil, errors.Join(err, st.Close())
	}
	return n, nil
}

func (n *Node) start(store *storage.Store) error {
	confirmed := new(confirmation)
	n.replica = newReplica(&n.cfg, n.life, store, confirmed.appliedTo)
	growth := newVolume(n.cfg.Snapshots.Bytes)
	stores, err := n.replica.libraryStores(growth)
	if err != nil {
		return err
	}
	if n.lib, err = startLibrary(&n.cfg, n.replica.machine, stores); err != nil {
		return err
	}
	n.conditions = newConditionBoard(n.cfg.Timers)
	n.leadership = newLeadership(n.replica, n.lib, n.conditions, &n.reports)
	n.membership = newMembership(n.leadership)
	n.proposer = newProposer(n.membership, &n.reports)
	n.contact = newContact(n.proposer, confirmed)
	n.leadership.start()
	n.contact.start()
	n.proposer.start()
	if t, ok := n.cfg.Transport.(adaptiveTransport); ok {
		t.SetEngine(consensus{n})
	}
	n.watchLeader()
	newMonitor(n.contact).start()
	n.life.diskLoops.Go(n.replica.watermarkLoop)
	newCompaction(n.replica, n.lib, growth).start()
	return nil
}

// Self implements cluster.Backend.
func (n *Node) Self() cluster.Identity { return n.cfg.Self }

// Fresh reports whether this node belongs to no cluster yet. It then has no entry and no snapshot, and must be
// bootstrapped or join.
func (n *Node) Fresh() bool {
	return n.lib.lastIndex() == 0 && !n.replica.view().Initialised()
}

// Failure is why this node gave up coordination; nil while it has not.
func (n *Node) Failure() error {
	if e := n.life.failure.Load(); e != nil {
		return e
	}
	return nil
}

// View implements cluster.Backend.
func (n *Node) View() cluster.View {
	if v := n.life.observed.Load(); v != nil {
		return *v
	}
	v := cluster.View{Confirmed: n.Confirmed(), RaftTerm: n.lib.term(), Condition: n.conditions.current().public}
	v.View = n.replica.view()
	v.KnownLeader, _ = n.lib.leader()
	return v
}

// Changes implements cluster.Backend. A change of leadership also sends a notification.
func (n *Node) Changes() (<-chan struct{}, func()) { return n.life.changes.Subscribe() }

// SetReporter implements cluster.Backend.
func (n *Node) SetReporter(f func() cluster.HealthReport) { n.contact.reporter.Store(&f) }

// Close implements cluster.Backend.
func (n *Node) Close() error {
	n.closing.Do(func() { n.closed = n.shutdown() })
	return n.closed
}

func (n *Node) shutdown() error {
	n.lib.drain()
	n.life.stop()
	n.life.loops.Wait()
	done := make(chan error, 1)
	late := make(chan struct{})
	// If the disk hangs, this goroutine outlives shutdown. It closes the store when the disk recovers, so that another
	// process can open it, and logs the error that it can no longer return.
	go func() {
		err := n.lib.shutdown()
		n.life.diskLoops.Wait()
		err = errors.Join(err, n.replica.close())
		select {
		case <-late:
			n.cfg.Logger.Warn("the engine stopped at last", "error", err)
		default:
		}
		done <- err
	}()
	select {
	case err := <-done:
		return err
	case <-time.After(closeBound):
		close(late)
		return ErrStoreStalled.Because("the engine did not stop within %s", closeBound)
	}
}

func (n *Node) String() string { return fmt.Sprintf("raft node %s", n.cfg.Self.Node) }

// Observe makes v this node's view. From then on the node proposes nothing. Only an observer calls it: Raft never
// contacts an observer, so its own state stays empty.
func (n *Node) Observe(v cluster.View) { n.life.observe(v) }

// Leadership implements [cluster.Backend]. It does not block. No node leads until the cluster has been founded.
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

// Suffrage returns the newest configuration in this node's log. It does not block.
func (n *Node) Suffrage() Suffrage { return n.lib.suffrage() }

// CommittedSuffrage returns the newest configuration that this node knows to be committed, or an empty one if it knows
// none. The log may hold a newer configuration.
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

// RemoveServer removes a node from the Raft configuration, whether or not that node is reachable. The caller removes
// the member entry afterwards. This node must be the leader, and cannot remove itself. If the log no longer lists the
// node, RemoveServer waits until that entry is committed. It returns a MembershipConflict error if a remaining voter has
// not stored the previous change.
func (n *Node) RemoveServer(ctx context.Context, node fsm.NodeID) error {
	return n.membership.removeServer(ctx, node)
}

// Settled returns nil if the configuration may change now, which requires that the previous change is known and that
// every voter has stored it. Two changes in flight could create two majorities. Otherwise Settled returns a
// MembershipConflict error that names a voter that has not stored the change, or has not replied to this leader yet.
func (n *Node) Settled() error { return n.membership.settled(fsm.NodeID{}) }

// SettledWithout is like Settled, but for the removal of a node. It ignores that node and other voters that are leaving.
func (n *Node) SettledWithout(leaving fsm.NodeID) error { return n.membership.settled(leaving) }

// Propose implements [cluster.Backend]. It retries through the current leader until ctx expires.
func (n *Node) Propose(ctx context.Context, p fsm.Proposal) (commit cluster.Commit, err error) {
	return n.proposer.propose(ctx, p)
}

// LinearizableView implements [cluster.Backend]. It proves leadership with a round trip to a majority, and then waits
// until every entry that was committed before the call has been applied.
func (n *Node) LinearizableView(ctx context.Context) (cluster.View, error) {
	if err := n.leadership.verify(ctx); err != nil {
		return cluster.View{}, err
	}
	return n.View(), nil
}

// Confirmed implements [cluster.Backend].
func (n *Node) Confirmed() time.Time { return n.contact.confirmedAt() }

// Reports implements [cluster.Backend].
func (n *Node) Reports() []cluster.NodeReport { return n.contact.allReports() }
