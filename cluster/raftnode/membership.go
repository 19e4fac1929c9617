// This file changes the Raft configuration, and checks that the sender of a message is a member.

package raftnode

import (
	"context"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// membership changes who votes and who receives the log. It makes one change at a time, and each change is conditional
// on the committed configuration. Package cluster/membership decides which changes to make.
type membership struct {
	cfg        *Config
	life       *lifecycle
	replica    *replica
	lib        *library
	leadership *leadership
}

func newMembership(l *leadership) *membership {
	return &membership{cfg: l.cfg, life: l.life, replica: l.replica, lib: l.lib, leadership: l}
}

// committed returns the newest configuration that is known to be committed, or an empty one if none is known.
func (m *membership) committed() Suffrage {
	if c := m.replica.machine.configured.Load(); c != nil {
		return c.suffrage
	}
	return Suffrage{}
}

func (m *membership) addNonvoter(ctx context.Context, node fsm.NodeID) error {
	entry, member := m.replica.view().Member(node)
	if !member || entry.Role == fsm.Observer {
		return ErrConfigurationMoved.Because("node %s is neither a voter nor a learner", node)
	}
	if m.lib.suffrage().Contains(node) {
		return m.awaitCommitted(ctx, func(s Suffrage) bool { return s.Contains(node) })
	}
	return m.change(ctx, addNonvoter, node)
}

func (m *membership) addVoter(ctx context.Context, node fsm.NodeID) error {
	entry, member := m.replica.view().Member(node)
	if !member || entry.Role != fsm.Voter {
		return ErrConfigurationMoved.Because("node %s has not been promoted to a voter", node)
	}
	s := m.lib.suffrage()
	switch {
	case slices.Contains(s.Voters, node):
		return m.awaitCommitted(ctx, func(s Suffrage) bool { return slices.Contains(s.Voters, node) })
	case !slices.Contains(s.Nonvoters, node):
		return ErrConfigurationMoved.Because("node %s does not receive the Raft log", node)
	}
	return m.change(ctx, addVoter, node)
}

func (m *membership) removeServer(ctx context.Context, node fsm.NodeID) error {
	if node == m.cfg.Self.Node {
		return ErrConfigurationMoved.Because("node %s is the leader and cannot remove itself; transfer leadership first", node)
	}
	if !m.lib.suffrage().Contains(node) {
		return m.awaitCommitted(ctx, func(s Suffrage) bool { return !s.Contains(node) })
	}
	return m.change(ctx, removeServer, node)
}

// change makes one change to the Raft configuration, and waits until the voters have stored it.
func (m *membership) change(ctx context.Context, change suffrageChange, node fsm.NodeID) error {
	var leaving fsm.NodeID
	if change == removeServer {
		leaving = node
	}
	if err := m.life.usable(); err != nil {
		return err
	}
	if !m.leadership.leads() {
		return cluster.ErrNotLeader
	}
	if err := m.settled(leaving); err != nil {
		return err
	}
	previous := m.replica.machine.configuredAt()
	ctx, cancel := withDefaultTimeout(ctx)
	defer cancel()
	if err := m.lib.changeSuffrage(ctx, change, node, previous); err != nil {
		return err
	}
	m.awaitSettled(ctx)
	return nil
}

// awaitCommitted waits until the voters have committed and stored a membership change that is already in this node's log.
// Being in the log is not enough: a change that another caller has just requested can still be lost if this leader fails.
func (m *membership) awaitCommitted(ctx context.Context, done func(committed Suffrage) bool) error {
	if err := m.life.usable(); err != nil {
		return err
	}
	ctx, cancel := withDefaultTimeout(ctx)
	defer cancel()
	poll := time.NewTicker(settlePoll)
	defer poll.Stop()
	for {
		if !m.leadership.leads() {
			return cluster.ErrNotLeader
		}
		if done(m.committed()) {
			m.awaitSettled(ctx)
			return nil
		}
		select {
		case <-ctx.Done():
			return cluster.ErrTimeout.Wrap(ctx.Err(), "the membership change is in the Raft log, but is not committed yet")
		case <-m.life.running.Done():
			return cluster.ErrEngineClosed
		case <-poll.C:
		}
	}
}

// awaitSettled waits until every voter has stored the membership change that was just committed. Until
// then, a voter may refuse to vote for a newly promoted node. If the leader died in that window, the
// remaining majority might be unable to elect a new one. If the wait times out, the change stays in effect.
func (m *membership) awaitSettled(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, settleBound)
	defer cancel()
	poll := time.NewTicker(settlePoll)
	defer poll.Stop()
	for m.settled(fsm.NodeID{}) != nil {
		select {
		case <-ctx.Done():
			m.cfg.Logger.Warn("a voter has not stored the membership change yet", "error", m.settled(fsm.NodeID{}))
			return
		case <-m.life.running.Done():
			return
		case <-poll.C:
		}
	}
}

// settled returns nil if every voter has stored the previous membership change. Before a removal, leaving is the
// node to remove. That node and all voters in the state Leaving are then exempt. Otherwise a dead voter would block
// its own removal, and two dead voters would block each other's.
func (m *membership) settled(leaving fsm.NodeID) error {
	previous := m.replica.machine.configuredAt()
	if previous == 0 {
		// Refuse the change while the index of the committed configuration is unknown (0). Passing 0 to the
		// Raft library would disable its check for concurrent changes.
		return ErrConfigurationMoved.Because("this node does not know the committed Raft configuration yet")
	}
	match := map[fsm.NodeID]uint64{m.cfg.Self.Node: m.lib.lastIndex()}
	for _, p := range m.cfg.Transport.Peers() {
		match[p.Node] = p.MatchIndex
	}
	view := m.replica.view()
	for _, v := range m.lib.suffrage().Voters {
		entry, _ := view.Member(v)
		ignored := v == leaving || !leaving.IsZero() && entry.State == fsm.Leaving
		if !ignored && match[v] < previous {
			return ErrConfigurationMoved.Because("voter %s is not known to have stored the previous membership change (log entry %d; the voter has reached %d)",
				v, previous, match[v])
		}
	}
	return nil
}

// sender returns the member that sent a message, as identified by its certificate. It returns an error unless the committed view or Raft's configuration
// lists that node.
func (m *membership) sender(from transport.Peer) (fsm.NodeID, error) {
	if from.Subject.Kind != pki.KindNode || from.Subject.Cluster != m.cfg.Self.Cluster {
		return fsm.NodeID{}, ErrNotPermitted.Because("%s is not a node of this cluster", from.Subject)
	}
	id, err := fsm.ParseNodeID(from.Subject.ID)
	if err != nil {
		return fsm.NodeID{}, ErrNotPermitted.Wrap(err, "the certificate does not identify a node")
	}
	v := m.replica.view()
	entry, member := v.Member(id)
	switch {
	case v.Tombstoned(id):
		return fsm.NodeID{}, ErrNotPermitted.Because("node %s was removed from the cluster", id)
	case member && entry.Role == fsm.Observer:
		return fsm.NodeID{}, ErrNotPermitted.Because("node %s is an observer, and may not send this request", id)
	case !member && !m.lib.suffrage().Contains(id):
		return fsm.NodeID{}, ErrNotPermitted.Because("node %s is not a member of the cluster", id)
	}
	return id, nil
}
