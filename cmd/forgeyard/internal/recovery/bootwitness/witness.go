// Package bootwitness keeps a node from voting with a data directory that was restored from an old copy.
// Each node reports its boot count, term and log index to its peers and PostgreSQL once they are on
// disk. On startup the node reads those values back, and stops if they are ahead of its data directory.
package bootwitness

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/raftnode"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/store"
	"github.com/forgeyard/forgeyard/transport"
)

// duplicatePatience is how long a process waits for an earlier process with the same node identity to exit.
const duplicatePatience = 10 * time.Second

var (
	errOutdated = &cluster.Error{
		Kind: cluster.StorageFailure, Code: "FY-STORE-009", Message: "the data directory is an old copy",
		Hint: "if the original still runs, only stop this copy; otherwise replace the node: forgeyard cluster remove NODE --force, then forgeyard node reset",
	}
	errRefounded = &cluster.Error{
		Kind: cluster.MembershipConflict, Code: "FY-STORE-010", Message: "the cluster's quorum was recovered without this node",
		Hint: "run forgeyard node reset, then join with a new certificate",
	}
)

// Config configures a Witness.
type Config struct {
	Files    raftnode.Files
	Store    *store.Store
	Endpoint *transport.Endpoint
	Logger   *slog.Logger
	Stop     func(error) // Stop stops the daemon.
}

// Witness implements the boot witness. It reports this node's progress to its peers, and compares it
// with what they have recorded. It also records the peers' progress.
type Witness struct {
	cfg   Config
	boots raftnode.Boots // boots is the record of the node's starts, as this process read it at startup.

	// These fields are set by Bind.
	node  *raftnode.Node
	start store.NodeProgress // this node's progress at startup; its Founded is zero if the node had no state

	stopped  atomic.Bool
	read     chan struct{} // closed after the first attempt to read PostgreSQL
	compared sync.Map      // compared holds the fsm.NodeID of each peer that was already asked for its record of this node.

	file    sync.Mutex // held while the boot count is written to disk, so no other work may wait for this mutex
	counted bool       // whether the boot count on disk includes this start

	mu                        sync.Mutex
	peers                     map[fsm.NodeID]store.NodeProgress
	firstRefusal, lastRefusal time.Time // when peers rejected this process as a duplicate
}

// Open reads the node's boot count and returns a Witness. It fails if an earlier start has marked the data directory as an outdated copy.
func Open(cfg Config) (*Witness, error) {
	boots, err := cfg.Files.Boots()
	if err != nil {
		return nil, cluster.ErrStoreCorrupt.Wrap(err, "the boot count in %s cannot be read", cfg.Files.IdentityDir)
	}
	if boots.Outdated != "" {
		return nil, outdated(boots.Outdated)
	}
	return &Witness{cfg: cfg, boots: boots, read: make(chan struct{}), peers: map[fsm.NodeID]store.NodeProgress{}}, nil
}

func outdated(evidence string) error {
	return errOutdated.Because("the data directory was restored from a backup, or is a copy of a node that still runs: %s", evidence)
}

// Bind gives the witness the Raft node. It must be called before any peer is admitted.
func (w *Witness) Bind(node *raftnode.Node) {
	w.node = node
	at := node.Opened()
	w.start = store.NodeProgress{Incarnation: node.Self().Incarnation.String(), Boots: w.boots.Count, Term: at.Term, Index: at.Index}
	if at.Index > 0 {
		w.start.Founded = node.View().FoundedGeneration()
	}
	w.cfg.Endpoint.Handle(transport.FamilyControl, methodProgress, w.handle)
}

// behind reports whether a node's state has gone backwards. It compares the progress at this process's
// start with the progress that an earlier process of the node had reached.
func behind(start, earlier store.NodeProgress) bool {
	return earlier.Founded == start.Founded && earlier.Incarnation != start.Incarnation &&
		(earlier.Boots > start.Boots || earlier.Term > start.Term || earlier.Index > start.Index)
}

// judge stops the daemon if its data directory is an outdated copy. It compares the directory with the
// progress that a peer or PostgreSQL remembers for this node.
func (w *Witness) judge(witness string, known store.NodeProgress) {
	switch {
	case w.start.Founded == 0: // Skip the check if the node started without any Raft state. The leader decides whether such a node may rejoin.
	case known.Founded > w.start.Founded:
		w.stop(errRefounded.Because("the quorum was recovered in generation %d, and this node's state is older than that recovery", known.Founded))
	case behind(w.start, known):
		evidence := fmt.Sprintf("the directory has boot count %d, term %d, entry %d, but %s has seen boot count %d, term %d, entry %d",
			w.start.Boots, w.start.Term, w.start.Index, witness, known.Boots, known.Term, known.Index)
		if w.stopped.Swap(true) {
			return
		}
		w.file.Lock()
		defer w.file.Unlock()
		// Record on disk that the data directory is an outdated copy. Otherwise the node could restart while no boot witness is reachable, and vote.
		w.cfg.Stop(errors.Join(outdated(evidence), w.cfg.Files.SetBoots(raftnode.Boots{Count: w.boots.Count, Outdated: evidence})))
	}
}

func (w *Witness) stop(err error) {
	if !w.stopped.Swap(true) {
		w.cfg.Stop(err)
	}
}

// Admit decides whether to accept Raft messages from a peer. The first call for each peer asks that peer and PostgreSQL what progress
// they have recorded for this node. If either is down, there is no delay. If either hangs, that first call waits for at most askTimeout.
func (w *Witness) Admit(ctx context.Context, peer fsm.NodeID) error {
	if _, done := w.compared.Load(peer); !done && w.start.Founded != 0 {
		ctx, cancel := context.WithTimeout(ctx, askTimeout)
		defer cancel()
		_ = w.exchange(ctx, peer, store.NodeProgress{}) // An error is ignored, because Run retries the exchange.
		select {
		case <-w.read:
		case <-ctx.Done():
		}
		w.compared.Store(peer, true)
	}
	if w.stopped.Load() {
		return transport.CodeShutdown.Because("this node's data directory is outdated")
	}
	return nil
}

// Refused is called when a peer rejects this process because an earlier process with the same identity is still running.
func (w *Witness) Refused(err *transport.Error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	if now.Sub(w.lastRefusal) > duplicatePatience/2 {
		w.firstRefusal = now
	}
	w.lastRefusal = now
	if now.Sub(w.firstRefusal) >= duplicatePatience {
		w.stop(raftnode.ErrSuperseded.Because("this is a copy of a node that still runs: %s", err.Message))
	}
}
