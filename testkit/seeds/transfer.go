// This file triggers leadership transfers, and may partition the leader during one.

package seeds

import (
	"context"
	"errors"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/raftnode"
)

const (
	// transferTimeout limits a request to transfer leadership. The Raft node also applies its own timeouts.
	transferTimeout = 5 * time.Second
	// cutWithin is the maximum delay between requesting a leadership transfer and partitioning the network. A transfer takes a few round trips.
	cutWithin = 8 * time.Millisecond
	// atOnce is a delay shorter than the first round trip of a leadership transfer.
	atOnce = time.Millisecond
)

// handOver asks the leader to transfer its leadership, as a daemon does at shutdown. If the step's kind
// is CutTransfer, it partitions the leader a moment later, unless the transfer call has already returned.
func (n *nemesis) handOver(s Step) {
	s.Who = Leader
	node := n.victim(s)
	if node == nil {
		return
	}
	engine, answered := node.Coordination(), make(chan error, 1)
	n.w.side.Go(func() {
		ctx, cancel := context.WithTimeout(n.w.ctx, transferTimeout)
		defer cancel()
		answered <- engine.StepDown(ctx, "the schedule has it")
	})
	var amid bool
	if s.Kind == CutTransfer {
		select {
		case err := <-answered:
			answered <- err
		case <-time.After(time.Duration(s.Pick % uint64(cutWithin))):
			amid = true
			cut := s
			cut.Kind = Isolate
			n.sever(cut, node)
		}
	}
	n.w.side.Go(func() {
		err := <-answered
		n.w.note("%s was asked to hand over: %v", node.Name, err)
		for _, kind := range handedOver(err, amid) {
			n.w.tally.Add(kind, 1)
		}
	})
}

// handedOver classifies the result of a leadership transfer for the test's statistics. "amid" is true if the leader was partitioned during
// the transfer. It returns nil if the transfer never began, because the node was not the leader, had shut down, or had a hung disk.
func handedOver(err error, amid bool) (kinds []Kind) {
	for _, none := range []error{cluster.ErrNotLeader, cluster.ErrEngineClosed, raftnode.ErrStoreStalled} {
		if errors.Is(err, none) {
			return nil
		}
	}
	switch {
	case amid:
		kinds = append(kinds, CutTransfer)
	case err == nil:
		return []Kind{Transfer}
	}
	if err != nil {
		kinds = append(kinds, Interrupted)
	}
	return kinds
}
