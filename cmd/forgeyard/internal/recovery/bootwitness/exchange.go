// This file exchanges a node's Raft progress with its boot witnesses: its peers and PostgreSQL. They
// remember the progress, so that a start from an old copy of the data directory is noticed.

package bootwitness

import (
	"context"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/cluster/raftnode"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/store"
	"github.com/forgeyard/forgeyard/transport"
)

const methodProgress = "progress"

const (
	askTimeout      = 300 * time.Millisecond
	startTimeout    = time.Second // the timeout for notifying the voters of a start
	databaseTimeout = 2 * time.Second
	tellEvery       = 250 * time.Millisecond // the minimum interval between reports
	retryEvery      = 2 * time.Second
)

// request reports the sender's progress to a peer. The peer replies with the progress that it last recorded for the sender.
type request struct {
	Start store.NodeProgress `cbor:"1,keyasint"`
	// Now is the sender's current progress, for the peer to record. It is zero if the sender only wants to know what the peer has recorded about it.
	Now store.NodeProgress `cbor:"2,keyasint"`
}

func (w *Witness) handle(_ context.Context, from transport.Peer, body []byte) (any, error) {
	var req request
	if err := raftnode.DecodeRequest(body, &req); err != nil {
		return nil, err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	known := w.peers[from.Node()]
	if req.Now.Founded != 0 && !behind(req.Start, known) {
		w.peers[from.Node()] = req.Now
	}
	return known, nil
}

func (w *Witness) exchange(ctx context.Context, peer fsm.NodeID, now store.NodeProgress) error {
	var known store.NodeProgress
	err := w.cfg.Endpoint.Call(ctx, peer, transport.FamilyControl, methodProgress, request{Start: w.start, Now: now}, &known)
	if err == nil {
		w.judge("node "+peer.String(), known)
	}
	return err
}

// progress returns the boot count and Raft log position that this node reports to its boot witnesses. It
// returns zero until the cluster has accepted this process as the node's current incarnation. Otherwise
// a rejected clone of the node could report progress that makes the original look outdated and stop.
func (w *Witness) progress() store.NodeProgress {
	v, self := w.node.View(), w.node.Self()
	if m, _ := v.Member(self.Node); m.Incarnation != self.Incarnation || m.Role == fsm.Observer || !w.count() {
		return store.NodeProgress{}
	}
	at := w.node.Durable()
	return store.NodeProgress{Incarnation: w.start.Incarnation, Founded: v.FoundedGeneration(), Boots: w.boots.Count + 1, Term: at.Term, Index: at.Index}
}

// count increments the boot count on disk, if that has not been done yet, and reports whether it is stored.
func (w *Witness) count() bool {
	w.file.Lock()
	defer w.file.Unlock()
	if !w.counted && !w.stopped.Load() {
		err := w.cfg.Files.SetBoots(raftnode.Boots{Count: w.boots.Count + 1})
		w.counted = err == nil
		if err != nil {
			w.cfg.Logger.Warn("the boot count could not be written", "error", err)
		}
	}
	return w.counted && !w.stopped.Load()
}

// Run first compares this node's Raft progress with what its boot witnesses (its peers and PostgreSQL)
// have recorded. It then sends them each change of that progress, until ctx is done.
func (w *Witness) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	wg.Go(func() { w.follow(ctx, w.tellPeers(askTimeout)) })
	if w.readDatabase(ctx) {
		var told store.NodeProgress
		w.follow(ctx, func(ctx context.Context, now store.NodeProgress) bool {
			if now.Founded != 0 && told.Founded == 0 {
				// Tell the voters that this node has started before telling PostgreSQL. If only PostgreSQL knew of the
				// start, no witness could report it during a database outage.
				w.tellPeers(startTimeout)(ctx, now)
			}
			ctx, cancel := context.WithTimeout(ctx, databaseTimeout)
			defer cancel()
			if now != told && now.Founded != 0 && w.cfg.Store.RecordProgress(ctx, w.node.Self().Node, now) != nil {
				return false
			}
			told = now
			return true
		})
	}
	wg.Wait()
	return nil
}

// readDatabase reads this node's recorded progress from PostgreSQL, and retries until that succeeds. The row must not be overwritten before then.
func (w *Witness) readDatabase(ctx context.Context) bool {
	tried := sync.OnceFunc(func() { close(w.read) })
	defer tried()
	for w.start.Founded != 0 {
		try, cancel := context.WithTimeout(ctx, databaseTimeout)
		known, err := w.cfg.Store.NodeProgress(try, w.node.Self().Node)
		cancel()
		if err == nil {
			w.judge("PostgreSQL", known)
			break
		}
		tried()
		select {
		case <-ctx.Done():
			return false
		case <-time.After(retryEvery):
		}
	}
	return true
}

// follow passes this node's boot count and Raft log position to "tell" whenever they change. If tell returns false, the call is retried later.
func (w *Witness) follow(ctx context.Context, tell func(context.Context, store.NodeProgress) bool) {
	changed, unsubscribe := w.node.Changes()
	defer unsubscribe()
	for ctx.Err() == nil {
		var retry <-chan time.Time
		now := w.progress()
		if !tell(ctx, now) {
			retry = time.After(retryEvery)
		}
		if now.Founded != 0 || retry != nil { // The start itself is reported without delay.
			select {
			case <-ctx.Done():
			case <-time.After(tellEvery):
			}
		}
		select {
		case <-ctx.Done():
		case <-changed:
		case <-retry:
		}
	}
}

// tellPeers returns a function that sends this node's progress to the other voters. It skips voters that already have the current value.
func (w *Witness) tellPeers(timeout time.Duration) func(context.Context, store.NodeProgress) bool {
	told := map[fsm.NodeID]store.NodeProgress{}
	return func(ctx context.Context, now store.NodeProgress) bool {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		members := w.node.View().Members
		failed := make([]bool, len(members))
		var wg sync.WaitGroup
		for i, m := range members {
			if heard, asked := told[m.Node]; m.Role == fsm.Voter && m.Node != w.node.Self().Node && (!asked || heard != now) {
				wg.Go(func() { failed[i] = w.exchange(ctx, m.Node, now) != nil })
			}
		}
		wg.Wait()
		clear(told)
		for i, m := range members {
			if !failed[i] {
				told[m.Node] = now
			}
		}
		return len(told) == len(members)
	}
}
