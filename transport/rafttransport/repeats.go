// This file delays repeats, which are empty appends with no new information for a follower, so that an idle leader sends only heartbeats.

package rafttransport

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/forgeyard/forgeyard/transport/tasks"
)

// repeatEvery is the longest delay of a redundant empty append. Such appends must still be sent,
// because a restarted follower learns the commit index of an idle log from them.
const repeatEvery = 2 * time.Second

// repeats delays the empty appends with which the Raft library resends the commit index to every follower once per CommitTimeout. They are
// only delayed, and never answered locally, because the library counts every response as contact with the follower.
type repeats struct {
	mu      sync.Mutex
	last    uint64                  // the index of this node's newest log entry; if 0, no append is delayed
	changed chan struct{}           // closed whenever the field "last" is set
	settled map[raft.ServerID]point // what each follower has stored and knows to be committed
}

// point is a position in the Raft log, together with the term of the leader that sent it.
type point struct{ term, index uint64 }

// Appending tells the transport that this node's log is about to grow to the given index. From then on, the
// transport delays empty AppendEntries requests that only repeat what a follower has acknowledged. The delay
// lasts until the next call, or at most two seconds. Pass 0 when leadership ends, to turn the delay off.
func (t *Transport) Appending(index uint64) {
	r := &t.repeats
	r.mu.Lock()
	defer r.mu.Unlock()
	r.last = index
	if r.changed != nil {
		close(r.changed)
		r.changed = nil
	}
}

// settles returns the term and commit index of req, if req has no entries and says that the whole log
// is committed. Otherwise it returns the zero point.
func settles(req *raft.AppendEntriesRequest) point {
	if len(req.Entries) > 0 || req.PrevLogEntry != req.LeaderCommitIndex {
		return point{}
	}
	return point{req.Term, req.PrevLogEntry}
}

// wait delays a request if it is an empty append that tells the follower nothing new.
func (r *repeats) wait(closed <-chan struct{}, id raft.ServerID, req *raft.AppendEntriesRequest) {
	at := settles(req)
	r.mu.Lock()
	repeat := at.index != 0 && at.index == r.last && at == r.settled[id]
	delete(r.settled, id) // Stop delaying empty appends to this follower until it has acknowledged another one.
	if repeat && r.changed == nil {
		r.changed = make(chan struct{})
	}
	changed := r.changed
	r.mu.Unlock()
	if !repeat {
		return
	}
	due := time.NewTimer(tasks.Aligned(repeatEvery))
	defer due.Stop()
	select {
	case <-due.C:
	case <-changed:
	case <-closed:
	}
}

// acknowledged notes a request that the follower has accepted.
func (r *repeats) acknowledged(id raft.ServerID, req *raft.AppendEntriesRequest) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.settled == nil {
		r.settled = map[raft.ServerID]point{}
	}
	r.settled[id] = settles(req)
}
