// This file compares replicas. Members that have applied the same entry must hold the same state.

package raftrecovery

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cluster/raftnode"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

const (
	methodStateHash = "state-hash"
	compareTimeout  = 300 * time.Millisecond
	codeDiverged    = "FY-CHECK-050"
)

// Replicas compares one node's state with that of the other members.
type Replicas struct {
	Self    fsm.NodeID
	State   func() *fsm.State
	Control raftnode.Control
}

type stateHash struct {
	Index uint64   `cbor:"1,keyasint"`
	Hash  [32]byte `cbor:"2,keyasint"`
}

func hashOf(s *fsm.State) stateHash { return stateHash{Index: s.View().Index, Hash: s.Hash()} }

// Serve registers the RPC handler that returns the hash of this node's state to other members.
func (r Replicas) Serve() {
	r.Control.Handle(transport.FamilyControl, methodStateHash, func(context.Context, transport.Peer, []byte) (any, error) {
		return hashOf(r.State()), nil
	})
}

// Findings reports the members whose state differs from this node's at the same Raft log index. It skips members that
// do not answer, or are at another index. The log is mostly idle, so the indexes are usually equal.
func (r Replicas) Findings(ctx context.Context) []health.Finding {
	ctx, cancel := context.WithTimeout(ctx, compareTimeout)
	defer cancel()
	state := r.State()
	own, v := hashOf(state), state.View()
	self, _ := v.Member(r.Self)
	found := make([]health.Finding, len(v.Members))
	var wg tasks.Children
	for i, m := range v.Members {
		if m.Node == r.Self || m.Role == fsm.Observer {
			continue
		}
		wg.Go(func() {
			var theirs stateHash
			err := r.Control.Call(ctx, m.Node, transport.FamilyControl, methodStateHash, true, &theirs)
			if err != nil || theirs.Index != own.Index || theirs.Hash == own.Hash {
				return
			}
			found[i] = health.Finding{
				Code: codeDiverged, Severity: health.SeverityFailure, Subject: self.Name,
				Summary:  fmt.Sprintf("%s and %s hold different states at entry %d", self.Name, m.Name, own.Index),
				Evidence: fmt.Sprintf("hash %x on %s, %x on %s", own.Hash[:6], self.Name, theirs.Hash[:6], m.Name),
				Fix:      "replace the node that differs from the majority: forgeyard cluster remove NODE --force, then forgeyard node reset",
			}
		})
	}
	wg.Wait()
	return slices.DeleteFunc(found, func(f health.Finding) bool { return f.Code == "" })
}
