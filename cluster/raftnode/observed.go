// An observer's engine: it holds no log, and shows the view that it last fetched from the leader.

package raftnode

import "github.com/forgeyard/forgeyard/cluster"

// Observe makes v this node's view. From then on the node proposes nothing. Only
// an observer calls it: Raft never contacts one, so its own state stays empty.
func (n *Node) Observe(v cluster.View) {
	old := n.observed.Swap(&v)
	if old == nil || old.Index != v.Index || old.KnownLeader != v.KnownLeader {
		n.hints.Notify()
	}
}
