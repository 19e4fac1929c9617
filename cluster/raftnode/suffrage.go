// Changes of the Raft configuration. They are made one at a time, each conditional on the committed configuration.

package raftnode

import (
	"context"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
)

// Suffrage lists the voters and nonvoters of a Raft configuration.
type Suffrage struct {
	Voters    []fsm.NodeID
	Nonvoters []fsm.NodeID
}

// Contains reports whether the node is a voter or a nonvoter.
func (s Suffrage) Contains(n fsm.NodeID) bool {
	return slices.Contains(s.Voters, n) || slices.Contains(s.Nonvoters, n)
}

// Suffrage returns the newest configuration this node has in its log. It does not block.
func (n *Node) Suffrage() Suffrage {
	return n.lib.suffrage()
}

// CommittedSuffrage returns the newest configuration that this node knows to be committed; empty if it knows none. The
// log may hold a newer one.
func (n *Node) CommittedSuffrage() Suffrage {
	if c := n.replica.machine.configured.Load(); c != nil {
		return c.suffrage
	}
	return Suffrage{}
}

func suffrageOf(c raft.Configuration) (s Suffrage) {
	for _, server := range c.Servers {
		id, err := fsm.ParseNodeID(string(server.ID))
		if err != nil {
			continue
		}
		if server.Suffrage == raft.Voter {
			s.Voters = append(s.Voters, id)
		} else {
			s.Nonvoters = append(s.Nonvoters, id)
		}
	}
	return s
}

// LastIndex is the index of the newest entry in this node's log.
func (n *Node) LastIndex() uint64 { return n.lib.lastIndex() }

// AddNonvoter lets an admitted member receive the log. Leader only. If the log already lists the node, AddNonvoter
// waits until that entry is committed. It returns MembershipConflict if the configuration changes concurrently or is
// not yet known.
func (n *Node) AddNonvoter(ctx context.Context, node fsm.NodeID) error {
	m, member := n.replica.view().Member(node)
	if !member || m.Role == fsm.Observer {
		return ErrConfigurationMoved.Because("node %s is not admitted to consensus", node)
	}
	if n.Suffrage().Contains(node) {
		return n.underWay(ctx, func(s Suffrage) bool { return s.Contains(node) })
	}
	return n.change(ctx, addNonvoter, node)
}

// AddVoter gives the vote to a promoted member. The member must already be a nonvoter: every voter is a learner first.
// Leader only.
func (n *Node) AddVoter(ctx context.Context, node fsm.NodeID) error {
	m, member := n.replica.view().Member(node)
	if !member || m.Role != fsm.Voter {
		return ErrConfigurationMoved.Because("node %s is not promoted", node)
	}
	s := n.Suffrage()
	switch {
	case slices.Contains(s.Voters, node):
		return n.underWay(ctx, func(s Suffrage) bool { return slices.Contains(s.Voters, node) })
	case !slices.Contains(s.Nonvoters, node):
		return ErrConfigurationMoved.Because("node %s does not receive the log", node)
	}
	return n.change(ctx, addVoter, node)
}

// RemoveServer removes a node from the Raft configuration, whether or not the node is reachable. The caller removes
// the member entry afterwards. Leader only, and the leader cannot remove itself. If the log no longer lists the node,
// RemoveServer waits until that entry is committed. It returns MembershipConflict if a remaining voter has not stored
// the previous change.
func (n *Node) RemoveServer(ctx context.Context, node fsm.NodeID) error {
	if node == n.cfg.Self.Node {
		return ErrConfigurationMoved.Because("node %s leads; another one has to remove it", node)
	}
	if !n.Suffrage().Contains(node) {
		return n.underWay(ctx, func(s Suffrage) bool { return !s.Contains(node) })
	}
	return n.change(ctx, removeServer, node)
}

// change makes one change of the Raft configuration.
func (n *Node) change(ctx context.Context, change suffrageChange, node fsm.NodeID) error {
	var leaving fsm.NodeID
	if change == removeServer {
		leaving = node
	}
	if err := n.life.usable(); err != nil {
		return err
	}
	if _, leads := n.Leadership(); !leads {
		return cluster.ErrNotLeader
	}
	if err := n.settled(leaving); err != nil {
		return err
	}
	prev := n.replica.machine.configuredAt()
	ctx, cancel := bounded(ctx)
	defer cancel()
	if err := n.lib.changeSuffrage(ctx, change, node, prev); err != nil {
		return err
	}
	n.awaitSettled(ctx)
	return nil
}

// underWay waits until a change that is already in this node's log is committed and stored by the voters. Another
// caller may have just requested it, and it could still be lost if this leader fails.
func (n *Node) underWay(ctx context.Context, done func(committed Suffrage) bool) error {
	if err := n.life.usable(); err != nil {
		return err
	}
	ctx, cancel := bounded(ctx)
	defer cancel()
	poll := time.NewTicker(settlePoll)
	defer poll.Stop()
	for {
		if _, leads := n.Leadership(); !leads {
			return cluster.ErrNotLeader
		}
		if done(n.CommittedSuffrage()) {
			n.awaitSettled(ctx)
			return nil
		}
		select {
		case <-ctx.Done():
			return cluster.ErrTimeout.Wrap(ctx.Err(), "the change is in the log and not committed yet")
		case <-n.life.running.Done():
			return cluster.ErrEngineClosed
		case <-poll.C:
		}
	}
}

// awaitSettled waits until every voter has stored the change that was just committed. A voter with the old
// configuration refuses to vote for a node that it still sees as a nonvoter. If the leader died at that point, the
// remaining majority might be unable to elect. A timeout does not undo the change.
func (n *Node) awaitSettled(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, settleBound)
	defer cancel()
	poll := time.NewTicker(settlePoll)
	defer poll.Stop()
	for n.Settled() != nil {
		select {
		case <-ctx.Done():
			n.cfg.Logger.Warn("a voter has not stored the membership change yet", "error", n.Settled())
			return
		case <-n.life.running.Done():
			return
		case <-poll.C:
		}
	}
}

// Settled returns nil if the configuration may change now: the previous change is known and every voter has stored it.
// Two changes in flight could create two majorities. Otherwise it returns MembershipConflict and names a voter that
// has not stored the change, or has not replied to this leader yet.
func (n *Node) Settled() error { return n.settled(fsm.NodeID{}) }

// SettledWithout is Settled for the removal of a node.
func (n *Node) SettledWithout(leaving fsm.NodeID) error { return n.settled(leaving) }

// settled is Settled, but for a removal it ignores the voters that are leaving. Otherwise a dead voter would block its
// own removal, and two dead voters would block each other's.
func (n *Node) settled(leaving fsm.NodeID) error {
	prev := n.replica.machine.configuredAt()
	if prev == 0 {
		// The library would treat a previous index of 0 as "do not check".
		return ErrConfigurationMoved.Because("the committed configuration is not known here yet")
	}
	match := map[fsm.NodeID]uint64{n.cfg.Self.Node: n.lib.lastIndex()}
	for _, p := range n.cfg.Transport.Peers() {
		match[p.Node] = p.MatchIndex
	}
	view := n.replica.view()
	for _, v := range n.Suffrage().Voters {
		if m, _ := view.Member(v); v != leaving && (leaving.IsZero() || m.State != fsm.Leaving) && match[v] < prev {
			return ErrConfigurationMoved.Because("voter %s is not known to have stored the previous change (entry %d, it has %d)", v, prev, match[v])
		}
	}
	return nil
}
