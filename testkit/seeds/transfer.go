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
	// transferTimeout is the timeout of the request. The engine has its own timeouts too.
	transferTimeout = 5 * time.Second
	// cutWithin is the maximum delay between requesting a leadership transfer and partitioning the network. A transfer takes a few round trips.
	cutWithin = 8 * time.Millisecond
	// atOnce is a delay shorter than the first round trip of a leadership transfer.
	atOnce = time.Millisecond
)

// handOver asks the leader to step down, as a daemon does at shutdown. For the fault CutTransfer it
// then isolates the leader a moment later, unless the leader has already answered.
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

// handedOver returns the event kinds to count for a leadership transfer that returned err. `amid` is true if the leader was partitioned
// before it responded. The result is nil if the transfer never began, because the node was not the leader, was closed, or had a hung disk.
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
